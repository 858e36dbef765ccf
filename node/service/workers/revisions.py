"""Resolves short ref names in the order of gitrevisions(7): a tag takes precedence over a
branch."""

import re
from collections.abc import Container

from node.protocol.model.object_format import OID_PATTERN

FULL_ID = re.compile(OID_PATTERN, re.IGNORECASE)

_RULES = (
    "{}",
    "refs/{}",
    "refs/tags/{}",
    "refs/heads/{}",
    "refs/remotes/{}",
    "refs/remotes/{}/HEAD",
)


def candidates(name: str) -> list[str]:
    """Returns the full ref names that ``name`` may refer to, in order of precedence."""
    return [rule.format(name) for rule in _RULES]


def resolve(name: str, refs: Container[str]) -> str | None:
    return next((ref for ref in candidates(name) if ref in refs), None)


def short_name(ref: str) -> str:
    """The name to display. It may be ambiguous, so links use ``link_name``."""
    return re.sub("^refs/(heads|tags)/", "", ref)


def link_name(ref: str, refs: Container[str]) -> str:
    """Returns the short name of ``ref``, or its full name if the short name could mean another
    ref. A protected branch wins even over a tag."""
    name = short_name(ref)
    is_shared = any(each != ref and each in refs for each in candidates(name))
    return ref if is_shared or name == "HEAD" or FULL_ID.fullmatch(name) else name

"""Autolinks: the patterns, such as ``JIRA-123``, that pages turn into links to other sites.

The record of a repository or an owner maps each prefix to its ``Autolink``.
"""

import re
from collections.abc import Mapping
from itertools import pairwise

import msgspec

AUTOLINKS_MAX = 50
"""How many autolinks a repository or an owner can have."""
PREFIX_LENGTH_MAX = 32
URL_LENGTH_MAX = 500
PLACEHOLDER = "<num>"

_PREFIX = re.compile(r"[A-Za-z0-9.=+:/#_-]*[A-Za-z.=+:/#_-]")
_URL = re.compile(r"https?://(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?[/?#][!-~]*")
"""The host comes before any placeholder, so that the writer of a text cannot choose it."""


class Autolink(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    url: str
    """The target, in which ``PLACEHOLDER`` stands for what follows the prefix."""
    numeric: bool = False
    """Whether only digits may follow the prefix. Otherwise letters and hyphens may too."""


def check_autolinks(autolinks: Mapping[str, Autolink]) -> None:
    """Raises ``ValueError`` unless one record can have these autolinks."""
    if len(autolinks) > AUTOLINKS_MAX:
        raise ValueError(
            f"a repository or an owner can have at most {AUTOLINKS_MAX} autolinks: "
            "remove an unused one"
        )
    for prefix, autolink in autolinks.items():
        check_prefix(prefix)
        check_url(autolink.url)
    for first, second in pairwise(sorted(autolinks, key=str.lower)):
        if second.lower().startswith(first.lower()):
            raise ValueError(
                f"the autolinks {first} and {second} would match the same text: keep one of them"
            )


def check_prefix(prefix: str) -> None:
    if len(prefix) > PREFIX_LENGTH_MAX or not _PREFIX.fullmatch(prefix):
        raise ValueError(
            f"the prefix of an autolink must be 1 to {PREFIX_LENGTH_MAX} letters, digits or "
            "characters of .-_+=:/#, and must not end with a digit (example: JIRA-)"
        )


def check_url(url: str) -> None:
    if len(url) > URL_LENGTH_MAX or not _URL.fullmatch(url) or PLACEHOLDER not in url:
        raise ValueError(
            "the URL of an autolink must begin with http:// or https:// and a host, contain "
            f"{PLACEHOLDER} after that, and have at most {URL_LENGTH_MAX} ASCII characters without "
            f"spaces (example: https://jira.example.com/browse/JIRA-{PLACEHOLDER})"
        )

"""Selects a repository's latest release, and implements GitHub's ``make_latest``."""

import re
from collections.abc import Iterable, Sequence

from node.service.metadata.records import Release

UNRANKED = 1
"""The rank of an unpublished release that publishing treats like ``make_latest`` true."""
LEGACY_DRAFT = 2
"""The rank of an unpublished release that publishing treats like ``make_latest`` legacy."""

_SUFFIXES = r"(-[0-9A-Za-z.-]+)?(?:\+[0-9A-Za-z.-]+)?\Z"
_DOTTED = re.compile(r"(\d{1,30}(?:\.\d{1,30})+)" + _SUFFIXES, re.ASCII)
_SINGLE = re.compile(r"(\d{1,30})" + _SUFFIXES, re.ASCII)


def latest_of(releases: Iterable[Release]) -> Release | None:
    return max(
        filter(_is_full, releases),
        key=lambda release: (release.latest_ms, release.published_ms),
        default=None,
    )


def rank_of(
    old: Release, new: Release, make_latest: str, releases: Sequence[Release], now_ms: int
) -> int:
    """Returns ``latest_ms`` for the edited release.
    ``make_latest`` is "true", "false", "legacy", or empty if not given."""
    if not make_latest and old.latest_ms and new.published_ms != old.published_ms:
        make_latest = "legacy" if old.latest_ms == LEGACY_DRAFT else "true"
    if make_latest in ("", "false"):
        return 0 if make_latest else old.latest_ms
    others = [each for each in releases if each.id != new.id]
    if make_latest == "legacy":
        if new.draft:
            return LEGACY_DRAFT
        newer = [
            each.latest_ms
            for each in others
            if each.latest_ms and _is_full(each) and _is_newer(each, new)
        ]
        if newer:
            return max(min(newer) - 1, UNRANKED)
    return max([now_ms, *(each.latest_ms + 1 for each in others)])


def _is_full(release: Release) -> bool:
    return not (release.draft or release.prerelease)


def _is_newer(one: Release, other: Release) -> bool:
    """Compares the semantic versions in the tags.
    If they are missing or equal, compares the dates of creation."""
    first = _version(one.tag)
    second = _version(other.tag)
    return first > second if first and second and first != second else one.id > other.id


def _version(tag: str) -> tuple[list[int], bool] | None:
    """Returns the numbers that end a tag such as ``app/v1.2.0``, and whether no suffix such as
    ``-rc1`` follows them."""
    start = max(tag.rfind("/"), tag.rfind("@"), 0)
    # The 3 in s3-v1.2 is not the version.
    found = _DOTTED.search(tag, start) or _SINGLE.search(tag, start)
    return (list(map(int, found[1].split("."))), not found[2]) if found else None

"""Reads the IDs that REST shows as ``node_id``. Each contains its repository's numeric ID."""

import re
from typing import NamedTuple

from api.github import listing
from api.github.graphql.work import SCAN_CALLS, Work, unresolved

_PREFIXES = {"Repository": "R", "PullRequest": "PR", "IssueComment": "IC"}
_ID = re.compile(r"([A-Z]+)_([0-9]{1,20})(?:_([0-9]{1,16}))?")


class Located(NamedTuple):
    repository: str
    """The repository's present name."""
    number: int
    """A request's number, or a comment's ID."""

    @property
    def path(self) -> str:
        return f"/repos/{self.repository}"


def is_of(kind: str, identifier: str) -> bool:
    return identifier.startswith(f"{_PREFIXES[kind]}_")


def number_in(kind: str, identifier: str) -> int | None:
    parts = _ID.fullmatch(identifier)
    return int(parts[3]) if parts and parts[3] and is_of(kind, identifier) else None


async def locate(work: Work, kind: str, identifier: str) -> Located:
    """An ID in a repository that the caller may not read is refused like an unknown one."""
    parts = _ID.fullmatch(identifier)
    name = ""
    if parts and is_of(kind, identifier) and (parts[3] is None) == (kind == "Repository"):
        work.spend(calls=SCAN_CALLS)
        # Another node may just have created or renamed the repository.
        await work.req.service.access.try_refresh()
        name = await listing.name_of(work.req, parts[2])
    if not (parts and name):
        raise unresolved(kind, f"ID '{identifier}'")
    return Located(name, int(parts[3] or 0))

"""Schemas for committing files."""

from typing import Literal

from pydantic import Field

from api.rest.schemas.common import example
from api.rest.schemas.outcomes import COMMITTED, CommittedChange

_PARENT = "9f3c2a1b7d4e5f60718293a4b5c6d7e8f9012345"

EXAMPLE = {
    "branch": "main",
    "expected_head": _PARENT,
    "message": "Release 1.1",
    "files": [{"path": "VERSION", "content": "1.1\n"}, {"path": "TODO", "content": None}],
}


class FilesCommitted(CommittedChange):
    """The branch has a new commit."""

    model_config = example(
        {
            **COMMITTED,
            "ref": "refs/heads/main",
            "commit": "c41d8e0a5b6f72839a0b1c2d3e4f5061728394a5",
            "tree": "7be20c9d1f3a4b5c6d7e8f90a1b2c3d4e5f60718",
            "parent": _PARENT,
        }
    )
    ref: str
    commit: str
    tree: str
    parent: str | None
    outcome: Literal["committed", "outpost"] = Field(
        default="committed", description="outpost means that only an outpost has the commit so far. The version is its own."
    )
    outpost: str | None = Field(default=None, exclude_if=lambda region: region is None, description="The outpost's region.")

"""Prevents clients from reading a repository that is only partly restored or imported.

Every front end calls ``require_complete`` after it has authorized a request for refs, objects or
large files. Requests about the repository itself are still allowed, because they are needed to
finish the restore or import, or to delete the repository.
"""

import re
from typing import Annotated

from fastapi import Query

from api.problems import problem
from node.protocol.model.register import Register
from node.service.read.incomplete import why_incomplete

Incomplete = Annotated[
    bool,
    Query(description="Also answer for a repository whose restore or import has not finished."),
]

_BELOW_REPOSITORY = re.compile(r"/repos/[^/]+/[^/]+/([^/]+)")
_SETTINGS = frozenset({"collaborators", "forks", "hooks", "invitations", "keys", "teams", "topics"})


def require_complete(register: Register) -> None:
    """Raises ``Problem`` (409) if the repository is incomplete."""
    reason = why_incomplete(register)
    if reason:
        raise problem("repository-incomplete", reason)


def is_about_content(path: str) -> bool:
    """Whether a REST path refers to a repository's contents, rather than to the repository itself
    or its settings."""
    found = _BELOW_REPOSITORY.search(path)
    return bool(found and found[1] not in _SETTINGS)

"""Tells a repository from another one that has had its name, so that an export never replaces the
mirror of a deleted repository with its namesake."""

from datetime import datetime
from typing import TypedDict

from node.cli.client.errors import CommandError
from node.cli.client.repositories import path_of
from node.cli.client.rest import get
from node.cli.client.sending.local import LocalRepository
from node.protocol.model.names import RepositoryName

SETTING = "gitquorum.identity"


class Identified(TypedDict):
    """A repository in GitHub's API."""

    id: int
    created_at: str


def identity_of(repository: Identified) -> str:
    """The ID survives a rename. It is not enough, because an erased repository's ID is reused.
    A node that lacks the start of the history reports another time."""
    return f"{repository['id']} {repository['created_at']}"


def bind(
    url: str, copy: LocalRepository, repository: RepositoryName, *, new: bool, local: bool
) -> None:
    """Notes in the mirror which repository it copies.
    Raises ``CommandError`` if it has the refs of another one."""
    answer = get(url, f"/api/v3{path_of(repository)}", local=local)
    if answer.status == 404:  # the fetch reports that
        return
    try:
        found = answer.require(f"{repository} cannot be read", Identified)
    except CommandError as error:  # a failed fetch has the same exit code
        raise CommandError(str(error)) from error
    noted = copy.run("config", "--default=", SETTING)
    is_other = noted != identity_of(found) if noted else _is_older(copy, found)
    if is_other and not new and copy.run("for-each-ref", "--count=1"):
        raise CommandError(
            f"{copy.path} may be the last copy of an earlier repository named {repository}, "
            "so it was not updated: choose another folder"
        )
    copy.run("config", SETTING, identity_of(found))


def _is_older(copy: LocalRepository, repository: Identified) -> bool:
    """Judges a mirror from release 0.9.0, which noted nothing, but wrote HEAD in every run."""
    created_at = datetime.fromisoformat(repository["created_at"]).timestamp()
    return (copy.path / "HEAD").stat().st_mtime < created_at

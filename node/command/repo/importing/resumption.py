"""Recognizes the repository of an import that was killed, so that the same command can finish it.

Such a repository was created with the source's default branch, which ``repo create`` never specifies. Its history only creates
refs, and each ref still has the same value as in the source. Any other repository is left alone.
"""

from typing import Any

from node.command.client import get, refuse
from node.command.output import CommandError
from node.command.repo.repositories import path_of
from node.protocol.model.names import RepositoryName

HISTORY_PAGE, REFS_PAGE = 256, 1000


def imported_refs(url: str, repository: RepositoryName, head: str | None, listing: str) -> set[str]:
    """The refs that an earlier run has written. ``listing`` is the output of ``git ls-remote`` for the source.

    Raises:
        CommandError: the repository may not come from an interrupted import.
    """
    path = path_of(repository)
    created, *later = _all(url, f"{path}/history?limit={HISTORY_PAGE}", "changes", "since") or [{}]
    if head is not None and created.get("kind") == "create" and created["requests"][0]["head"] == head:
        refs = {each["name"]: each["oid"] for each in _all(url, f"{path}/refs?limit={REFS_PAGE}", "refs", "cursor")}
        updates = sum(request["update_count"] for change in later for request in change["requests"])
        if updates == len(refs) and {f"{oid}\t{ref}" for ref, oid in refs.items()}.issubset(listing.split("\n")):
            return set(refs)
    raise CommandError(
        f"{repository} exists already; import into a new name. If it is left over from an interrupted import, first run: "
        f"gitquorum repo delete {repository}"
    )


def _all(url: str, path: str, field: str, parameter: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []
    following = ""
    while (answer := get(url, path + following)).ok:
        found += answer.body[field]
        if answer.body["next"] is None:
            return found
        following = f"&{parameter}={answer.body['next']}"
    raise refuse(answer, "the repository exists already, and cannot be read")

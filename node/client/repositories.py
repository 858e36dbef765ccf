"""Parses the names of repositories, builds their paths, and lists them."""

import re
from collections.abc import Callable, Iterator
from typing import TypeVar
from urllib.parse import quote, urlencode

from node.answers.common import Page
from node.answers.names import Trashed, TrashPage
from node.answers.repositories import Listed, Repository, RepositoryPage
from node.client.errors import CommandError, Exit
from node.client.rest import Body, get
from node.protocol.model.names import NameRefused, RepositoryName
from node.protocol.model.object_format import ObjectFormat

LONG_PAGE = 1000
TRASH = "/-/trash"
SELFCHECK_REPOSITORY = "gitquorum/selfcheck"

Name = TypeVar("Name")


def format_field(object_format: ObjectFormat | None) -> dict[str, str]:
    """Returns the request field for a new repository's format.
    It is sent only if needed, as nodes up to 0.3.0 reject it."""
    return {"object_format": object_format.value} if object_format else {}


def format_in(repository: Repository) -> ObjectFormat:
    """Returns the object format in a node's description of a repository.
    Nodes up to 0.3.0 have only SHA-1 repositories."""
    return ObjectFormat(repository.get("object_format", ObjectFormat.SHA1.value))


def each_listed(url: str, owner: str = "", cursor: str = "") -> Iterator[Listed]:
    """Yields repositories, with one page in memory. ``owner`` is lower case.
    Raises ``CommandError`` and ``NodeSilent``."""
    for page, prefix in pages_of_owner(
        url, "/repos", "repositories cannot be listed", RepositoryPage, owner, cursor
    ):
        yield from (
            each
            for each in page.get("repositories", ())
            if each["repo_id"].lower().startswith(prefix)
        )


def trashed(url: str, owner: str = "") -> Iterator[Trashed]:
    for page, prefix in pages_of_owner(url, TRASH, "the trash cannot be listed", TrashPage, owner):
        yield from (
            each
            for each in page.get("repositories", ())
            if each["repo_id"].lower().startswith(prefix)
        )


def pages_of_owner(
    url: str, path: str, failed: str, shape: type[Body], owner: str, cursor: str | None = ""
) -> Iterator[tuple[Body, str]]:
    """Yields each page with the prefix by which its names must still be filtered.
    The node's own filter follows a rename."""
    query: dict[str, object] = (
        {"limit": LONG_PAGE, "owner": owner} if owner else {"limit": LONG_PAGE}
    )
    while True:
        answer = get(url, f"{path}?{urlencode(query | ({'cursor': cursor} if cursor else {}))}")
        # Releases before 0.4.0 cannot filter by owner.
        if answer.status == 422 and query.pop("owner", None):
            continue
        yield answer.require(failed, shape), f"{owner}/" if owner and "owner" not in query else ""
        cursor = answer.body_as(Page).get("next")
        if not cursor:
            return


def next_page(link: str | None) -> str | None:
    """Returns the path and query of the ``rel="next"`` link (RFC 8288), without the host."""
    for target, parameters in re.findall(r"<([^>]*)>([^,<]*)", link or ""):
        if re.search(r';\s*rel="?next"?\s*(;|$)', parameters.strip()):
            return "/" + re.sub(r"^https?://[^/]*", "", target).lstrip("/")
    return None


def clone_url(url: str, name: str) -> str:
    return f"{url}/{name}.git"


def repository_name(text: str) -> RepositoryName:
    """Parses a repository name. Raises ``CommandError`` (USAGE)."""
    return parsed_name(RepositoryName.parse, text)


def parsed_name(parse: Callable[[str], Name], text: str) -> Name:
    """Reports a name that ``parse`` refuses as a usage error."""
    try:
        return parse(text)
    except NameRefused as error:
        raise CommandError(f"{text!r}: {error}", Exit.USAGE) from error


def present_name(url: str, name: str) -> str:
    """Follows a repository's renames.
    Returns ``name`` itself if the node does not show such a repository."""
    return get(url, path_of(repository_name(name))).body_as(Repository).get("repo_id", name)


def path_of(repository: RepositoryName) -> str:
    return f"/repos/{quote(repository.owner)}/{quote(repository.name)}"

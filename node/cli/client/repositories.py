"""Parses the names of repositories, builds their paths, and lists them."""

import re
from collections.abc import Callable, Iterator
from urllib.parse import quote, urlencode

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import get, get_pages
from node.common.answers.names import Trashed, TrashPage
from node.common.answers.repositories import Listed, Repository, RepositoryPage
from node.protocol.model.names import NameRefused, RepositoryName
from node.protocol.model.object_format import ObjectFormat

PAGE = 100
LIST_MAX = 10_000
UPLOAD_ADVICE = (
    "in a clone that has them, run git lfs push --all with this server's URL (with a "
    ".lfsconfig, see: gitquorum manual use/migrate)"
)
LONG_PAGE = 1000
TRASH = "/-/trash"
SELFCHECK_REPOSITORY = "gitquorum/selfcheck"


def format_field(object_format: ObjectFormat | None) -> dict[str, str]:
    """Returns the request field for a new repository's format, if one was chosen."""
    return {"object_format": object_format.value} if object_format else {}


def format_in(repository: Repository) -> ObjectFormat:
    return ObjectFormat(repository["object_format"])


def each_listed(url: str, owner: str = "", cursor: str = "") -> Iterator[Listed]:
    """Yields repositories, with one page in memory. ``owner`` is lower case.
    Raises ``CommandError`` and ``NodeSilent``."""
    path = f"/repos?{_query(owner)}"
    for page in get_pages(url, path, "repositories cannot be listed", RepositoryPage, after=cursor):
        yield from page["repositories"]


def trash_pages(url: str, owner: str = "") -> Iterator[TrashPage]:
    return get_pages(url, f"{TRASH}?{_query(owner)}", "the trash cannot be listed", TrashPage)


def trashed(url: str, owner: str = "") -> Iterator[Trashed]:
    for page in trash_pages(url, owner):
        yield from page["repositories"]


def _query(owner: str) -> str:
    return urlencode({"limit": LONG_PAGE, "owner": owner} if owner else {"limit": LONG_PAGE})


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


def parsed_name[Name](parse: Callable[[str], Name], text: str) -> Name:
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


def list_repos(url: str, count_max: int) -> tuple[list[Listed], bool]:
    """Returns the repositories, and whether there are more than ``count_max``. Follows
    ``Link: rel="next"``.

    Raises:
        NodeSilent: the node stopped answering.
        CommandError: the node refused.
    """
    found: list[Listed] = []
    path: str | None = f"/repos?limit={min(PAGE, count_max)}"
    while path is not None and len(found) < count_max:
        answer = get(url, path)
        page = answer.require("repositories cannot be listed", RepositoryPage)
        found += page.get("repositories", [])
        # Use only the query: behind a proxy, the path would repeat the prefix in ``url``.
        following = next_page(answer.link)
        path = following and f"/repos?{following.partition('?')[2]}"
    more = path is not None or len(found) > count_max
    return found[:count_max], more

"""``gitquorum repo create | fork | list | show``: the REST API from the command line."""

import re
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Annotated, TypeVar
from urllib.parse import quote, urlencode

import typer
from rich.console import Group

from node.answers.common import Page
from node.answers.outcomes import CommittedChange, Created
from node.answers.repositories import Listed, MissingFilePage, Replicas, Repository, RepositoryPage
from node.client.rest import Body, get
from node.client.writes import settled, show_notes, write
from node.command.options import ClientUrl, NodeUrl, RepoName
from node.command.output import CommandError, Exit, Output, facts, table
from node.protocol.model.names import NameRefused, RepositoryName, check_owner
from node.protocol.model.object_format import ObjectFormat

PAGE, LONG_PAGE = 100, 1000
LIST_MAX = 10_000
UPLOAD_ADVICE = (
    "in a clone that has them, run git lfs push --all with this server's URL (with a .lfsconfig: docs/use/migrate.md)"
)
FORK_S = 3600.0
"""The timeout of a fork. It is long because each node reads all packs once."""

Name = TypeVar("Name")


def create(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    home: Annotated[
        str | None, typer.Option(metavar="REGION", help="The region whose nodes vote on it. Default: the cluster's.")
    ] = None,
    object_format: Annotated[
        ObjectFormat | None, typer.Option(help="The hash function that names its objects. Default: that of the first push.")
    ] = None,
    *,
    client_url: ClientUrl = "",
) -> Created:
    """Create an empty repository on a quorum of nodes."""
    repository = repository_name(name)
    asked = {"repo_id": str(repository)} | ({} if home is None else {"home": home}) | format_field(object_format)
    answer = write(url, "POST", "/repos", asked, check_with=f"gitquorum repo show {name}")
    if answer.status == 409:
        raise CommandError(f"{name} exists already")
    body = settled(answer, f"{name} was not created", Created)
    show_notes(body, output)
    output.result(body, f"created {name}: {stored_on(body)}\nclone it with: git clone {clone_url(client_url or url, name)}")
    return body


def format_field(object_format: ObjectFormat | None) -> dict[str, str]:
    """Returns the request field for a new repository's format. It is sent only if needed, as nodes up to 0.3.0 reject it."""
    return {"object_format": object_format.value} if object_format else {}


def format_in(repository: Repository) -> ObjectFormat:
    """Returns the object format in a node's description of a repository. Nodes up to 0.3.0 have only SHA-1 repositories."""
    return ObjectFormat(repository.get("object_format", ObjectFormat.SHA1.value))


def fork(
    url: NodeUrl,
    parent: Annotated[str, typer.Argument(help="The repository to copy. Requires write access.", metavar="OWNER/PARENT")],
    name: RepoName,
    output: Output,
) -> None:
    """Copy a repository within the cluster, with its large files. The copy uses no extra disk space.

    It is private, and has no grants, tokens, keys, locks or hooks. If the command is interrupted, run it again.
    """
    asked = {"repo_id": str(repository_name(name)), "from": str(repository_name(parent))}
    answer = write(url, "POST", "/repos", asked, check_with=f"gitquorum repo fork {parent} {name}", timeout_s=FORK_S)
    if answer.status == 409:
        raise CommandError(f"{name} exists already and was not changed: choose a new name for the fork")
    if answer.status == 404 and get(url, path_of(repository_name(parent))).ok:
        raise CommandError(
            f"{name} is outside your namespace: use your account name as the owner, or ask an admin", Exit.NOT_FOUND
        )
    if answer.status == 404:
        raise CommandError(f"{parent} was not found; see: gitquorum repo list", Exit.NOT_FOUND)
    body = settled(answer, f"{parent} was not forked", Created)
    show_notes(body, output)
    got = body["parent"]
    assert got is not None, "a fork has a parent"
    counts = [counted(got["branches"], "branch", "branches")]
    counts += (counted(count, noun) for count, noun in ((got["tags"], "tag"), (got["large_files"], "large file")) if count)
    told = f"{', '.join(counts)}, {counted(got['copied_bytes'], 'byte')} copied"
    output.result(body, f"created {name} from version {got['version']} of {parent}: {told}")


def counted(count: int, one: str, many: str = "") -> str:
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def show(url: NodeUrl, name: RepoName, output: Output) -> None:
    """Show a repository and the state of each replica."""
    repository = repository_name(name)
    found = get(url, path_of(repository)).require(name, Repository)
    replicas = get(url, path_of(repository) + "/replicas", local=True).body_as(Replicas).get("replicas", [])
    body = {**found, "replicas": replicas}
    rows = [
        (each.get("node_id"), each.get("state"), each.get("version"), each.get("applied"), each.get("digest"))
        for each in replicas
    ]
    plain = {key: value for key, value in found.items() if not isinstance(value, dict | list)}
    if (answer := get(url, path_of(repository) + "/missing-files?limit=1")).ok:  # nodes up to 0.3.0 lack this route
        missing = answer.body_as(MissingFilePage)
        count, complete = missing["count"], missing["complete"]
        body |= {"large_files_missing": count if complete else None, "large_files_lost": missing["accepted"]}
        if count or not complete:
            plain["large_files_missing"] = (
                f"{count if complete else 'not counted yet'}; see: gitquorum lfs missing {repository}"
            )
        if missing["accepted"]:
            plain["large_files_lost"] = missing["accepted"]
    output.result(body, Group(facts(plain), table(("node", "state", "version", "applied", "digest"), rows)))


def show_list(
    url: NodeUrl,
    output: Output,
    owner: Annotated[str | None, typer.Option(metavar="NAME", help="Only the repositories of this owner.")] = None,
    after: Annotated[str | None, typer.Option(metavar="OWNER/REPO", help="Continue the list after this name.")] = None,
) -> None:
    """List the repositories that you may read."""
    owner = "" if owner is None else parsed_name(lambda typed: check_owner(typed.lower()), owner)
    if owner or after is not None:
        cursor = "" if after is None else urlsafe_b64encode(repository_name(after).key.encode()).decode().rstrip("=")
        found = list(islice(each_listed(url, owner, cursor), LIST_MAX + 1))
        found, more = found[:LIST_MAX], len(found) > LIST_MAX
    else:
        found, more = list_repos(url, LIST_MAX)
    output.result(found, table(("repository", "version", "head"), [_row(repo) for repo in found]))
    if more:
        output.warning(f"only the first {LIST_MAX} are shown; to continue, add: --after {found[-1]['repo_id']}")


def each_listed(url: str, owner: str = "", cursor: str = "") -> Iterator[Listed]:
    """Yields repositories, with one page in memory. ``owner`` is lower case. Raises like ``list_repos``."""
    for page, prefix in pages_of_owner(url, "/repos", "repositories cannot be listed", RepositoryPage, owner, cursor):
        yield from (each for each in page.get("repositories", ()) if each["repo_id"].lower().startswith(prefix))


def pages_of_owner(
    url: str, path: str, failed: str, shape: type[Body], owner: str, cursor: str | None = ""
) -> Iterator[tuple[Body, str]]:
    """Yields each page with the prefix by which its names must still be filtered. The node's own filter follows a rename."""
    query: dict[str, object] = {"limit": LONG_PAGE, "owner": owner} if owner else {"limit": LONG_PAGE}
    while True:
        answer = get(url, f"{path}?{urlencode(query | ({'cursor': cursor} if cursor else {}))}")
        if answer.status == 422 and query.pop("owner", None):  # releases before 0.4.0 cannot filter by owner
            continue
        yield answer.require(failed, shape), f"{owner}/" if owner and "owner" not in query else ""
        if not (cursor := answer.body_as(Page).get("next")):
            return


def list_repos(url: str, count_max: int) -> tuple[list[Listed], bool]:
    """Returns the repositories, and whether there are more than ``count_max``. Follows ``Link: rel="next"``.

    Raises:
        NodeSilent: the node stopped answering.
        CommandError: the node refused.
    """
    found: list[Listed] = []
    path: str | None = f"/repos?limit={min(PAGE, count_max)}"
    while path is not None and len(found) < count_max:
        answer = get(url, path)
        found += answer.require("repositories cannot be listed", RepositoryPage).get("repositories", [])
        following = next_page(answer.link)  # use only the query: behind a proxy, the path would repeat the prefix in ``url``
        path = following and f"/repos?{following.partition('?')[2]}"
    return found[:count_max], path is not None or len(found) > count_max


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
    """Follows a repository's renames. Returns ``name`` itself if the node does not show such a repository."""
    return get(url, path_of(repository_name(name))).body_as(Repository).get("repo_id", name)


def path_of(repository: RepositoryName) -> str:
    return f"/repos/{quote(repository.owner)}/{quote(repository.name)}"


def stored_on(body: CommittedChange) -> str:
    nodes = f" on {', '.join(body['committed_on'])}" if "committed_on" in body else ""
    return f"version {body.get('version')}{nodes} (quorum {body.get('quorum')}), transaction {body.get('transaction_id')}"


def _row(repo: Listed) -> tuple[object, ...]:
    return repo.get("repo_id"), repo.get("version"), repo.get("head")

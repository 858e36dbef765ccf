"""``gitquorum repo create | fork | list | show``: the REST API from the command line."""

from base64 import urlsafe_b64encode
from itertools import islice
from typing import Annotated, TypedDict

import typer
from rich.console import Group, RenderableType
from rich.text import Text

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import (
    LIST_MAX,
    clone_url,
    each_listed,
    format_field,
    list_repos,
    parsed_name,
    path_of,
    repository_name,
)
from node.cli.client.rest import get
from node.cli.client.writes import settled, show_notes, write
from node.cli.command.options import ClientUrl, Consent, NodeUrl, RepoName, never_ask
from node.cli.command.output import Output, facts, table
from node.common.answers.outcomes import CommittedChange, Created
from node.common.answers.repositories import Listed, MissingFilePage, Replicas, Repository
from node.common.text.printable import printable
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted
from node.protocol.model.names import check_owner
from node.protocol.model.object_format import ObjectFormat

FORK_S = 3600.0
"""The timeout of a fork. It is long because each node reads all packs once."""


def create(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    home: Annotated[
        str | None,
        typer.Option(
            metavar="REGION",
            description="The region whose nodes vote on it. Default: the cluster's home region.",
        ),
    ] = None,
    object_format: Annotated[
        ObjectFormat | None,
        typer.Option(
            description=(
                "The hash function that names its objects. By default, the first push decides."
            )
        ),
    ] = None,
    *,
    client_url: ClientUrl = "",
    consent: Consent = never_ask,
) -> Created:
    """Create an empty repository on a quorum of nodes.
    Asks for confirmation if a renamed or deleted repository has had the name."""
    repository = repository_name(name)
    asked = {"repo_id": str(repository)}
    if home is not None:
        asked["home"] = home
    asked |= format_field(object_format)
    answer = write(
        url, "POST", "/repos", asked, check_with=f"gitquorum repo show {name}", consent=consent
    )
    if answer.status == 409:
        raise CommandError(f"{name} exists already")
    body = settled(answer, f"{name} was not created", Created)
    show_notes(body, output)
    output.result(
        body,
        f"created {name}: {stored_on(body)}\nclone it with: "
        f"git clone {clone_url(client_url or url, name)}",
    )
    return body


def fork(
    url: NodeUrl,
    parent: Annotated[
        str,
        typer.Argument(
            description="The repository to copy. Requires write access.", metavar="OWNER/PARENT"
        ),
    ],
    name: RepoName,
    output: Output,
    consent: Consent = never_ask,
) -> None:
    """Copy a repository's refs within the cluster, with their history and large files.

    The copy is private. It has no pull requests, releases, grants, tokens, keys, locks or hooks.
    If the command is interrupted, run it again."""
    asked = {"repo_id": str(repository_name(name)), "from": str(repository_name(parent))}
    answer = write(
        url,
        "POST",
        "/repos",
        asked,
        check_with=f"gitquorum repo fork {parent} {name}",
        timeout_s=FORK_S,
        consent=consent,
    )
    if answer.status == 409:
        raise CommandError(
            f"{name} exists already and was not changed: choose a new name for the fork"
        )
    if answer.status == 404 and get(url, path_of(repository_name(parent))).ok:
        raise CommandError(
            f"{name} is outside your namespace: use your account name as the owner, "
            "or ask an admin",
            Exit.NOT_FOUND,
        )
    if answer.status == 404:
        raise CommandError(f"{parent} was not found; see: gitquorum repo list", Exit.NOT_FOUND)
    body = settled(answer, f"{parent} was not forked", Created)
    show_notes(body, output)

    got = body["parent"]
    assert got is not None, "a fork has a parent"
    counts = [counted(got["branches"], "branch", "branches")]
    if got["tags"]:
        counts.append(counted(got["tags"], "tag"))
    if got["large_files"]:
        counts.append(counted(got["large_files"], "large file"))
    told = f"{', '.join(counts)}, {counted(got['copied_bytes'], 'byte')} copied"
    output.result(body, f"created {name} from version {got['version']} of {parent}: {told}")


def show(url: NodeUrl, name: RepoName, output: Output, client_url: ClientUrl = "") -> None:
    """Show a repository and the state of each replica."""
    repository = repository_name(name)
    found = get(url, path_of(repository)).require(name, Repository)
    answer = get(url, path_of(repository) + "/replicas", local=True)
    replicas = answer.body_as(Replicas).get("replicas", [])
    body = {**found, "replicas": replicas}

    lacks: dict[str, object] = {}
    answer = get(url, path_of(repository) + "/missing-files?limit=1")
    if answer.ok:
        missing = answer.body_as(MissingFilePage)
        count = missing["count"]
        complete = missing["complete"]
        body |= {
            "large_files_missing": count if complete else None,
            "large_files_lost": missing["accepted"],
        }
        if count or not complete:
            lacks["large_files_missing"] = (
                f"{count if complete else 'not counted yet'}; see: "
                f"gitquorum lfs missing {repository}"
            )
        if missing["accepted"]:
            lacks["large_files_lost"] = missing["accepted"]
    elif answer.status == 503:
        body["large_files_missing"] = None
        lacks["large_files_missing"] = f"unknown: {answer.reason}"

    fields = ["state", "version", "applied"]
    if output.terminal_width:
        plain = _summary(url, client_url or url, found)
        plain |= {key.replace("_", " "): value for key, value in lacks.items()}
        about: RenderableType = Group(*_unbroken_lines(plain), "")
    else:
        plain = {key: value for key, value in found.items() if not isinstance(value, dict | list)}
        about = facts(plain | lacks)
        fields.append("digest")
    rows = [(each.get("node_id"), *map(each.get, fields)) for each in replicas]
    output.result(body, Group(about, table(("node", *fields), rows)))


def _unbroken_lines(summary: dict[str, object]) -> list[Text]:
    """A table would fold a long URL or path, which could then not be copied."""
    width = max(map(len, summary))
    return [
        Text.assemble((label.ljust(width), "bold"), "  ", printable(str(value)))
        for label, value in summary.items()
    ]


class _Settings(TypedDict):
    """A repository in GitHub's API, where every reader can see these settings."""

    visibility: str
    archived: bool


def _summary(url: str, client_url: str, found: Repository) -> dict[str, object]:
    """Returns what a person wants to know, and leaves out what does not apply."""
    name = found["repo_id"]
    visibility = ""
    answer = get(url, f"/api/v3/repos/{name}")
    if answer.ok:
        settings = answer.body_as(_Settings)
        visibility = settings["visibility"] + (", archived" if settings["archived"] else "")
    files = found["large_files"]
    unfinished = found["unfinished"]
    summary = {
        "repository": name,
        "description": found["about"],
        "incomplete": unfinished and f"'{unfinished}' has not finished writing it",
        "visibility": visibility,
        "default branch": found["head"].removeprefix("refs/heads/"),
        "size": decimal_size(found["size"]),
        "large files": files and f"{files:,} ({decimal_size(found.get('large_files_size', 0))})",
        "object format": found["object_format_fixed"] and found["object_format"],
        "clone URL": clone_url(client_url, name),
        "path": found["path"],
    }
    return {label: value for label, value in summary.items() if value}


def show_list(
    url: NodeUrl,
    output: Output,
    owner: Annotated[
        str | None, typer.Option(metavar="NAME", description="Only the repositories of this owner.")
    ] = None,
    after: Annotated[
        str | None,
        typer.Option(metavar="OWNER/REPO", description="Continue the list after this name."),
    ] = None,
) -> None:
    """List the repositories that you may read."""
    owner = "" if owner is None else parsed_name(lambda typed: check_owner(typed.lower()), owner)
    if owner or after is not None:
        cursor = ""
        if after is not None:
            cursor = urlsafe_b64encode(repository_name(after).key.encode()).decode().rstrip("=")
        found = list(islice(each_listed(url, owner, cursor), LIST_MAX + 1))
        more = len(found) > LIST_MAX
        found = found[:LIST_MAX]
    else:
        found, more = list_repos(url, LIST_MAX)
    output.result(found, table(("repository", "version", "head"), [_row(repo) for repo in found]))
    if more:
        output.warning(
            f"only the first {LIST_MAX} are shown; to continue, add: --after {found[-1]['repo_id']}"
        )


def stored_on(body: CommittedChange) -> str:
    nodes = f" on {', '.join(body['committed_on'])}" if "committed_on" in body else ""
    return (
        f"version {body.get('version')}{nodes} (quorum {body.get('quorum')}), "
        f"transaction {body.get('transaction_id')}"
    )


def _row(repo: Listed) -> tuple[object, ...]:
    return repo.get("repo_id"), repo.get("version") or "no voter answers", repo.get("head")

"""``gitquorum repo delete``: states what it removes, asks for confirmation, and says who can undo
it."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import announce
from node.cli.client.repositories import path_of, repository_name, trashed
from node.cli.client.rest import NodeSilent, get
from node.cli.client.writes import settled, show_notes, write
from node.cli.command.options import Consent, NodeUrl, RepoName
from node.cli.command.output import Output
from node.cli.command.previews import DryRun, preview_in, show_dry_run
from node.cli.command.repo.names import ALSO_DELETED, KINDS_OF_FILES
from node.cli.command.repo.repositories import stored_on
from node.common.answers.outcomes import Deleted
from node.common.answers.previews import DeletionPreview
from node.common.answers.repositories import Repository
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted


def delete(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    consent: Consent,
    *,
    permanent: Annotated[
        bool, typer.Option("--permanent", description="Bypass the trash. This cannot be undone.")
    ] = False,
    dry_run: DryRun = False,
) -> Deleted | None:
    """Delete a repository. Asks for confirmation.

    If the cluster has a trash, the repository moves there. So does its wiki, if you are the wiki's
    admin."""
    repository = repository_name(name)
    path = path_of(repository)
    found = get(url, path).require(name, Repository)
    present = found.get("repo_id", name)
    if present.lower() != repository.key:
        raise CommandError(
            f"{name} was renamed to {present}, and can be deleted only by that name", Exit.NOT_FOUND
        )
    query = "?permanent=true" if permanent else ""
    failed = f"{name} was not deleted"
    preview = preview_in(
        get(url, f"{path}/deletion-preview{query}"), failed, DeletionPreview, required=dry_run
    )
    statement = list(_statement(name, found, preview, permanent=permanent))
    if preview and dry_run:
        sizes = {key: found.get(key) for key in ("size", "large_files", "large_files_size")}
        show_dry_run({**preview, **sizes}, statement, output)
        return None
    announce(statement, output)
    consent(f"Delete {name} (version {found.get('version')}) on every node?")
    body = settled(
        write(url, "DELETE", path + query, check_with=f"gitquorum repo show {name}"),
        failed,
        Deleted,
    )
    lines = [f"deleted {name}: {stored_on(body)}"]
    if until := body.get("expires_at"):
        lines.append(f"it is in the trash until {until[:10]}; {_how_to_undo(url, name, until)}")
    output.result(body, "\n".join(lines))
    show_notes(body, output)
    return body


def _statement(
    name: str, found: Repository, preview: DeletionPreview | None, *, permanent: bool
) -> Iterator[str]:
    if preview and preview["trash_days"]:
        yield (
            f"This moves {name} to the trash, "
            f"and erases it after {counted(preview['trash_days'], 'day')}, with:"
        )
    elif preview or permanent:
        yield f"This permanently deletes {name}, with:"
    else:
        yield (
            f"This deletes {name}. If the cluster has a trash, the repository and its wiki move "
            "there. Otherwise the repository is gone for good, with:"
        )
    if preview:
        branches = counted(preview["branches"], "branch", "branches")
        yield f"  {branches}, {counted(preview['tags'], 'tag')}, any other refs, and all commits"
    else:
        yield "  all refs and commits"
    if count := found["large_files"]:
        yield (
            f"  {counted(count, 'large file')} ({decimal_size(found['large_files_size'])}), "
            f"{KINDS_OF_FILES}"
        )
    yield from ALSO_DELETED
    if preview and preview["deletes_wiki"]:
        yield f"  the wiki {preview['wiki']}"
    elif preview and preview["wiki"]:
        yield f"The wiki {preview['wiki']} is not deleted."


def _how_to_undo(url: str, name: str, until: str) -> str:
    """The trash lists only what the caller may undelete.
    The caller's token may have been deleted with the repository."""
    repository = repository_name(name)
    namesakes = []
    with suppress(CommandError, NodeSilent):
        namesakes = [
            each
            for each in trashed(url, repository.owner_id)
            if each["repo_id"].lower() == repository.key
        ]
    own = [each["id"] for each in namesakes if each["expires_at"] == until]
    if not own:
        return f"an admin of {repository.owner} can undelete it"
    target = name if len(namesakes) == 1 else f"--id {own[0]}"
    return f"to undo: gitquorum repo undelete {target}"

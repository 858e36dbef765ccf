"""``gitquorum repo rename | trash | undelete | purge``."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import announce
from node.cli.client.records import record
from node.cli.client.repositories import (
    TRASH,
    clone_url,
    path_of,
    present_name,
    repository_name,
    trash_pages,
    trashed,
)
from node.cli.client.writes import settled, show_notes, write
from node.cli.command.options import (
    ById,
    ClientUrl,
    Confirm,
    Consent,
    NodeUrl,
    RepoName,
    never_ask,
)
from node.cli.command.output import Output, table
from node.cli.command.previews import DryRun, review, show_dry_run
from node.common.answers.names import Named, Trashed, TrashSettings
from node.common.text.printable import printable
from node.common.text.wording import counted
from node.records.access.removals import Removal, removed_by

LIST_COMMAND = "gitquorum repo trash"
SHOWN_MAX = 10
WRITE_S = 60.0
"""This timeout is long because a cluster's first rename or similar write also builds the whole
repository list."""
ALSO_DELETED = (
    "  its pull requests, releases, commit statuses and locks",
    "  its settings, grants, tokens, deploy keys, CI jobs and webhooks",
)
KINDS_OF_FILES = (
    "including release assets and any files that other repositories keep here through lfs.url"
)


def rename(
    url: NodeUrl,
    name: RepoName,
    new: Annotated[
        str,
        typer.Argument(
            description="The new name. If it has another owner, the repository is transferred.",
            metavar="OWNER/NEW",
        ),
    ],
    output: Output,
    *,
    keep_access: Annotated[
        bool,
        typer.Option(
            "--keep-access",
            description=(
                "In a transfer, keep the grants, tokens, deploy keys, CI jobs, webhooks and push "
                "mirrors."
            ),
        ),
    ] = False,
    client_url: ClientUrl = "",
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> None:
    """Rename a repository, or transfer it.
    The old name keeps working until another repository takes it."""
    old = repository_name(name)
    wanted = repository_name(new)
    asked = {"to": new, "keep_access": keep_access}
    last = repository_name(present_name(url, name))
    drops_access = last.owner_id != wanted.owner_id and not keep_access
    # With --yes, only the node's own list is shown, after the transfer.
    if drops_access and consent is not never_ask:
        lost = _lost_in_transfer(url, last.key)
        hooks = Removal(f"remove {last.key} from any webhooks and push mirrors that name it")
        ask = consent if lost else confirm
        review([*lost, hooks], output, ask, "to keep them, use --keep-access")
    answer = write(
        url,
        "POST",
        f"{path_of(old)}/rename",
        asked,
        check_with=f"gitquorum repo show {new}",
        timeout_s=WRITE_S,
        consent=consent,
    )
    body = settled(answer, f"{name} was not renamed", Named)
    lines = [
        f"renamed {name} to {new}",
        f"update clones with: git remote set-url origin {clone_url(client_url or url, new)}",
    ]
    if drops_access:
        lines.insert(
            1,
            "any grants, tokens, deploy keys, CI jobs, webhooks and push mirrors were removed, "
            "because the owner has changed",
        )
    lines[-1:-1] = _changes(body)
    output.result(body, "\n".join(lines) if body["changed"] else f"it is named {new} already")
    show_notes(body, output)


def _lost_in_transfer(url: str, name: str) -> list[Removal]:
    patch = dict.fromkeys(("grants", "tokens", "keys", "jobs"))
    return removed_by(name, record(url, name), patch)


def _changes(body: Named) -> list[str]:
    return [f"  {printable(each['text'])}" for each in body.get("changes", ())]


def trash(
    url: NodeUrl,
    output: Output,
    days: Annotated[
        int | None,
        typer.Option(
            ge=0,
            le=3650,
            description=(
                "Set how many days the trash keeps repositories that are deleted from now on. 0 "
                "turns the trash off."
            ),
        ),
    ] = None,
    confirm: Confirm = never_ask,
) -> None:
    """List the deleted repositories that you may undelete."""
    if days is not None:
        before = next(trash_pages(url))["days"]
        if days < before:
            text = f"stop keeping newly deleted repositories for {counted(before, 'day')}"
            review([Removal(text)], output, confirm)
        answer = write(
            url, "PATCH", TRASH, {"days": days}, check_with=LIST_COMMAND, timeout_s=WRITE_S
        )
        output.result(
            settled(answer, "the trash was not configured", TrashSettings),
            f"from now on, {_policy(days)}",
        )
        return
    if output.as_json:
        found = list(trash_pages(url))
        output.result(
            {
                "days": found[-1]["days"],
                "repositories": [each for page in found for each in page["repositories"]],
            }
        )
        return
    is_empty = True
    for page in trash_pages(url):
        rows = [_trash_row(each) for each in page["repositories"]]
        if rows:
            shown = table(("repository", "id", "deleted (UTC)", "by", "kept until"), rows)
            shown.show_header = is_empty
            is_empty = False
            output.result(None, shown)
    if is_empty:
        output.result(None, f"the trash is empty; {_policy(page['days'])}")


def undelete(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    *,
    new: Annotated[
        str | None, typer.Option("--as", metavar="OWNER/NEW", description="Give it another name.")
    ] = None,
    by_id: ById = False,
    consent: Consent = never_ask,
) -> None:
    """Bring a repository back from the trash, with its settings."""
    asked = {} if new is None else {"to": str(repository_name(new))}
    answer = write(
        url,
        "POST",
        f"{TRASH}/{_find(url, name, by_id=by_id)['id']}/undelete",
        asked,
        check_with=LIST_COMMAND,
        timeout_s=WRITE_S,
        consent=consent,
    )
    if answer.status == 409 and new is None:
        raise CommandError(
            f"{name} was not undeleted: its name is in use; "
            "choose another name with --as OWNER/NAME"
        )
    body = settled(answer, f"{name} was not undeleted", Named)
    output.result(body, "\n".join([f"undeleted {body['repo_id']}", *_changes(body)]))
    show_notes(body, output)


def purge(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    consent: Consent,
    *,
    by_id: ById = False,
    dry_run: DryRun = False,
) -> None:
    """Erase a repository in the trash. Asks for confirmation."""
    found = _find(url, name, by_id=by_id)
    statement = (
        f"This permanently deletes {found['repo_id']} (--id {found['id']}), with:",
        "  all refs and commits",
        f"  all large files, {KINDS_OF_FILES}",
        *ALSO_DELETED,
        "If it has a wiki, that is not erased with it.",
    )
    if dry_run:
        show_dry_run(found, statement, output)
        return
    announce(statement, output)
    consent(
        f"Erase {found['repo_id']}, deleted on {_minute(found['deleted_at'])} UTC? This "
        "cannot be undone."
    )
    answer = write(
        url, "DELETE", f"{TRASH}/{found['id']}", check_with=LIST_COMMAND, timeout_s=WRITE_S
    )
    body = settled(answer, f"{name} was not erased", Named)
    output.result(body, f"erased {found['repo_id']}")
    show_notes(body, output)


def _find(url: str, name: str, *, by_id: bool) -> Trashed:
    key = repository_name(name).key
    owner, _, short = key.partition("/")
    # An ID names the original owner, who may have transferred the repository.
    owner = "" if by_id else owner
    listed = trashed(url, owner)  # the owner may have another name by now
    if by_id:
        found = [each for each in listed if each["id"] == key]
    else:
        found = [each for each in listed if each["repo_id"].lower().endswith(f"/{short}")]

    if not found and not by_id:
        renamed = [each for each in trashed(url) if each["id"] == key]
        if renamed:
            raise CommandError(
                f"{name} was renamed to {renamed[0]['repo_id']} and then deleted: use that name",
                Exit.NOT_FOUND,
            )
    if not found:
        raise CommandError(
            f"{name} is not in the trash, or you are not an admin of its owner; see: "
            f"{LIST_COMMAND}",
            Exit.NOT_FOUND,
        )
    if len(found) > 1:
        choices = ", ".join(
            f"--id {each['id']} (deleted on {_minute(each['deleted_at'])} UTC)"
            for each in found[:SHOWN_MAX]
        )
        raise CommandError(
            f"{len(found)} deleted repositories were named {name}: select one with {choices}; "
            f"see: {LIST_COMMAND}",
            Exit.USAGE,
        )
    return found[0]


def _trash_row(each: Trashed) -> tuple[str, ...]:
    return (
        each["repo_id"],
        each["id"],
        _minute(each["deleted_at"]),
        each["deleted_by"],
        _minute(each["expires_at"]),
    )


def _policy(days: int) -> str:
    if days:
        return f"deleted repositories are kept for {counted(days, 'day')}"
    return "deletion is permanent"


def _minute(time: str) -> str:
    return time[:16].replace("T", " ")

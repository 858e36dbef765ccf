"""``gitquorum repo grant | access | edit``: a repository's permissions and settings."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Annotated, Literal

import typer
from rich.table import Table

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import (
    change,
    has_record,
    owner_name,
    record,
    record_key,
    roles,
)
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import NodeSilent, get, linearizable_reads
from node.cli.client.writes import settled, show_notes, write
from node.cli.command.options import (
    At,
    Confirm,
    Consent,
    NodeUrl,
    RepoName,
    RepoOrOwner,
    never_ask,
    url_of,
)
from node.cli.command.output import Output, table
from node.cli.command.previews import review, show_replaced
from node.cli.command.repo import outposts
from node.common.answers import access as answers
from node.common.answers.common import Noted
from node.common.answers.outcomes import Edited
from node.common.answers.records import ShownRecord
from node.common.answers.repositories import Repository
from node.records.access.records import Proposers
from node.records.access.removals import Removal, removed_by

Who = Annotated[str, typer.Argument(description="An account or a group.", metavar="NAME")]
Role = Annotated[
    Literal["read", "write", "admin", "none"],
    typer.Argument(description="The role to grant. none revokes access."),
]


def grant(url: NodeUrl, name: RepoOrOwner, who: Who, role: Role, output: Output) -> None:
    """Let an account or a group read, write or administer a repository.

    A role in all repositories of an owner also applies to those that are created later."""
    key = record_key(name)
    holder = owner_name(who)
    wanted = None if role == "none" else role
    # Then the edit creates a record, which is a change.
    had_no_settings = wanted is None and "/" in key and not has_record(url, key)
    body = change(
        url,
        {key: {"grants": {holder: wanted}}},
        f"{who}'s access to {name} is unchanged",
        check_with=_show_command(name),
    )
    changed = bool(body.get("changed"))
    show_replaced(body, output)
    notes = show_notes(body, output)
    if had_no_settings or (wanted is None and not changed):
        output.warning(
            f"{holder} had no grant on {name}; check the spelling with: {_show_command(name)}"
        )
    if wanted is None:
        with suppress(CommandError, NodeSilent):  # the command has already succeeded
            for each in _remaining(url, key, holder):
                output.warning(
                    f"{each['who']} still has {each['may']} on {name}: {each['because']}"
                )
    target = {"repo_id" if "/" in key else "owner": key}
    output.result({**target, "who": holder, "role": wanted, "changed": changed, **notes})


def _remaining(url: str, key: str, holder: str) -> list[answers.Role]:
    if "/" not in key:
        return [each for each in _owners_roles(record(url, key), key) if each["who"] == holder]
    left = roles(url, key, holder)
    return [each for each in left["access"] if each["who"] in (left["account"], "everybody", "all")]


def show(url: NodeUrl, name: RepoOrOwner, output: Output) -> None:
    """Show the permissions on a repository and where each comes from."""
    if "/" in name:
        answer = roles(url, str(repository_name(name)))
        output.result(answer, _table_of(answer["access"]))
        return
    owner = owner_name(name)
    found = record(url, owner)
    listed = _owners_roles(found, owner)
    creators = sorted(found.get("creators", ()))
    creating = [answers.Role(who=each, may="create", because="creator") for each in creators]
    rows = [*listed, *creating]
    output.result(
        {"owner": owner, "access": listed, "creators": creators},
        _table_of(rows) if rows else f"{owner} gives no role in all of its repositories",
    )


def _owners_roles(found: ShownRecord, owner: str) -> list[answers.Role]:
    """Returns the roles that an owner's record gives in all of its repositories."""
    reasons = {f"member of {owner}": found.get("members", {}), "granted": found.get("grants", {})}
    return [
        answers.Role(who=who, may=role, because=reason)
        for reason, given in reasons.items()
        for who, role in sorted(given.items())
    ]


def _table_of(listed: Iterable[answers.Role]) -> Table:
    rows = [(each["who"], each["may"], each["because"]) for each in listed]
    return table(("who", "role", "reason"), rows)


def edit_command(
    context: typer.Context,
    name: RepoName,
    output: Output,
    public: Annotated[
        bool | None,
        typer.Option(
            "--public/--private",
            description="Anyone may read a public repository. A private one requires a role.",
        ),
    ] = None,
    internal: Annotated[
        bool,
        typer.Option(
            "--internal",
            description=(
                "Let every account read the repository. Guests and the tokens and keys of other "
                "repositories cannot."
            ),
        ),
    ] = False,
    about: Annotated[
        str | None, typer.Option(metavar="TEXT", description="Description, up to 350 characters.")
    ] = None,
    default_branch: Annotated[
        str | None,
        typer.Option(description="The branch that a clone checks out.", metavar="BRANCH"),
    ] = None,
    archived: Annotated[
        bool | None,
        typer.Option(
            "--archived/--no-archived", description="An archived repository rejects pushes."
        ),
    ] = None,
    proposals: Annotated[
        Proposers | None,
        typer.Option(
            description=(
                "Who may propose changes: nobody, the accounts with a role, or every account that "
                "may read the repository."
            )
        ),
    ] = None,
    archive_lfs: Annotated[
        bool | None,
        typer.Option(
            "--archive-lfs/--no-archive-lfs",
            description=(
                "Put large files instead of their pointers into tar and zip downloads. "
                "This changes their checksums."
            ),
        ),
    ] = None,
    outpost: Annotated[
        str | None,
        typer.Option(
            metavar="REGION",
            description=(
                "Add an outpost, which accepts pushes in that region, or change the outpost's "
                "settings."
            ),
        ),
    ] = None,
    writes: Annotated[
        Literal["cut-off", "always"] | None,
        typer.Option(
            description=(
                "Whether the outpost accepts pushes always, or only while it is cut off from "
                "home. A new outpost starts with cut-off."
            )
        ),
    ] = None,
    policy: Annotated[
        Literal["keep-both", "last-writer-wins", "manual"] | None,
        typer.Option(
            description=(
                "How the outpost's conflicts with home are resolved. "
                "A new outpost starts with keep-both."
            )
        ),
    ] = None,
    no_outpost: Annotated[
        str | None,
        typer.Option(
            "--no-outpost",
            metavar="REGION",
            description="Remove that outpost, once its pushes have reached home.",
        ),
    ] = None,
    accept_loss: Annotated[
        bool,
        typer.Option(
            "--accept-loss",
            description="With --no-outpost: discard its pushes that have not reached home.",
        ),
    ] = False,
    node: At = None,
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> None:
    """Change a repository's settings. Omitted settings are unchanged."""
    if internal and public is not None:
        raise CommandError("--internal cannot be used with --public or --private", Exit.USAGE)
    wanted = {
        "public": public,
        "internal": internal or None,
        "about": about,
        "archived": archived,
        "proposals": proposals,
        "archive_lfs": archive_lfs,
    }
    others = any(value is not None for value in (*wanted.values(), default_branch))
    outposts.check_options(
        outpost, no_outpost, tuned=bool(writes or policy), accept_loss=accept_loss, others=others
    )
    if outpost is not None:
        outposts.configure(
            url_of(context, node), name, outpost, output, writes=writes, policy=policy
        )
    elif no_outpost is not None:
        outposts.remove(
            url_of(context, node),
            name,
            no_outpost,
            output,
            accept_loss=accept_loss,
            consent=consent,
        )
    else:
        edit(url_of(context, node), name, output, wanted, default_branch, confirm)


def edit(
    url: str,
    name: str,
    output: Output,
    settings: Mapping[str, object],
    default_branch: str | None,
    confirm: Confirm = never_ask,
) -> None:
    """Changes only the given settings.
    The default branch is set first, because the node may refuse that change."""
    repository = repository_name(name)
    wanted = {key: value for key, value in settings.items() if value is not None}
    if not wanted and default_branch is None:
        raise CommandError("nothing to change: specify an option, for example --public", Exit.USAGE)
    head = default_branch
    if head is not None and not head.startswith("refs/"):
        head = f"refs/heads/{head}"
    review(_removals(url, name, wanted, head), output, confirm)

    changed = False
    wanted_head = {}
    notes = Noted()
    if head is not None:
        answer = write(
            url,
            "PATCH",
            path_of(repository),
            {"head": head},
            check_with=f"gitquorum repo show {name}",
        )
        settled(answer, f"the default branch of {name} is unchanged", Edited)
        changed = True
        wanted_head = {"head": head}
    if wanted:
        failed = f"{', '.join(wanted)}: {name} is unchanged"
        body = change(url, {repository.key: wanted}, failed, check_with=_show_command(name))
        changed = bool(body.get("changed")) or changed
        notes = show_notes(body, output)
    output.result(
        {"repo_id": str(repository), **wanted_head, **wanted, "changed": changed, **notes}
    )


@linearizable_reads()
def _removals(url: str, name: str, wanted: Mapping[str, object], head: str | None) -> list[Removal]:
    repository = repository_name(name)
    try:
        present = record(url, repository.key, entries=False)
    except CommandError as error:
        if error.code is Exit.UNAVAILABLE:
            return [Removal("replace settings whose present values cannot be read now")]
        return []  # the cluster is open, or the edit reports the reason
    found = removed_by(repository.key, present, wanted)
    if head is not None:
        old = get(url, path_of(repository)).body_as(Repository).get("head", head)
        if old != head:
            branch = old.removeprefix("refs/heads/")
            found.append(Removal(f"stop protecting {branch} with the rules for the default branch"))
    return found


def _show_command(name: str) -> str:
    return f"gitquorum repo access {name}"

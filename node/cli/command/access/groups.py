"""``gitquorum group add | list | edit | set``: manages groups. A group is a set of accounts, each
with a role.

A member's role applies to the repositories that the group owns. A name is never reused, so that a
new group cannot inherit old grants.
"""

from itertools import islice
from typing import Annotated, Literal

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import (
    Patch,
    change,
    check_kind,
    followed,
    owned_by,
    owner_name,
    records,
)
from node.cli.client.writes import show_notes
from node.cli.command.options import Consent, NodeUrl, never_ask
from node.cli.command.output import Output, table
from node.cli.command.previews import show_replaced
from node.common.answers.records import ShownRecord

LIST_COMMAND = "gitquorum group list"
NAMED_MAX = 20
"""How many members of each group the table of all groups names."""

Name = Annotated[str, typer.Argument(description="Name of the group.", metavar="GROUP")]
OneGroup = Annotated[
    str | None,
    typer.Argument(description="List all members of this group, one per line.", metavar="GROUP"),
]
Account = Annotated[str, typer.Argument(description="Name of the account.", metavar="NAME")]
Role = Annotated[
    Literal["read", "write", "admin", "none"],
    typer.Argument(description="The member's role. none removes the account from the group."),
]


def add(url: NodeUrl, name: Name, output: Output, consent: Consent = never_ask) -> None:
    """Add a group. Asks for confirmation if the name already owns repositories."""
    group = owner_name(name)
    answer = change(
        url,
        {group: {"kind": "group"}},
        f"{group} was not added",
        check_with=LIST_COMMAND,
        consent=consent,
    )
    if not answer.get("changed"):
        raise CommandError(f"{group} exists already; see: {LIST_COMMAND}")
    older = owned_by(url, group)
    lines = [f"{group} is now a group; add members with: gitquorum group set {group} NAME write"]
    if older:
        lines.append(f"these repositories are {group}'s now: {', '.join(older)}")
    output.result({"group": group, "repositories": older}, "\n".join(lines))


def show_list(url: NodeUrl, name: OneGroup, output: Output) -> None:
    """List groups and their members."""
    only = owner_name(name) if name else ""
    groups = _groups(url, only)
    found = [
        {
            "group": name,
            "members": record["members"],
            "writers_create": record.get("writers_create", False),
        }
        for name, record in groups.items()
    ]
    if only:
        if not found:
            raise CommandError(
                f"there is no group {only} that you may edit; see: {LIST_COMMAND}", Exit.NOT_FOUND
            )
        members = sorted(next(iter(groups.values()))["members"].items())
        output.result(
            found, table(("member", "role"), members) if members else f"{only} has no members"
        )
        return
    rows = [(name, _members(name, record["members"])) for name, record in groups.items()]
    output.result(
        found, table(("group", "members"), rows) if found else "no groups that you may edit"
    )


def _members(group: str, members: dict[str, str]) -> str:
    named = ", ".join(f"{name} ({role})" for name, role in islice(members.items(), NAMED_MAX))
    more = len(members) - NAMED_MAX
    return f"{named} and {more:,} more; see: {LIST_COMMAND} {group}" if more > 0 else named


def _groups(url: str, only: str) -> dict[str, ShownRecord]:
    found = records(url, only)
    present = followed(only, found.get(only, {}))
    if present != only:
        return _groups(url, present)
    everything = ((name, record) for name, record in found.items() if only in ("", name))
    return {
        name: {"members": {}, **record}
        for name, record in everything
        if record.get("kind") == "group"
    }


def edit(
    url: NodeUrl,
    name: Name,
    output: Output,
    *,
    writers_create: Annotated[
        bool | None,
        typer.Option(
            "--writers-create/--no-writers-create",
            description=(
                "Whether members with the role write may create repositories. "
                "The creator becomes an admin of the new one."
            ),
        ),
    ] = None,
    creator: Annotated[
        list[str] | None,
        typer.Option(
            "--creator",
            description=(
                "Let this account, or this group's members, create repositories without having "
                "a role in the others. Repeatable."
            ),
            metavar="NAME",
        ),
    ] = None,
    no_creator: Annotated[
        list[str] | None,
        typer.Option("--no-creator", description="Undo --creator. Repeatable.", metavar="NAME"),
    ] = None,
) -> None:
    """Change a group's settings."""
    group = owner_name(name)
    patch: Patch = {} if writers_create is None else {"writers_create": writers_create}
    added = dict.fromkeys(map(owner_name, creator or ()), "admin")
    removed = dict.fromkeys(map(owner_name, no_creator or ()))
    if added.keys() & removed.keys():
        raise CommandError("--creator and --no-creator have the same name: omit one", Exit.USAGE)
    if added or removed:
        patch["creators"] = added | removed
    if not patch:
        raise CommandError("nothing to change; see: gitquorum group edit --help", Exit.USAGE)
    check_kind(url, group, "group")
    show_command = f"gitquorum repo access {group}"
    answer = change(url, {group: patch}, f"{group} is unchanged", check_with=show_command)
    changed = bool(answer.get("changed"))
    if removed and not changed:
        output.warning(f"no creator was removed; check the spelling with: {show_command}")
    output.result({"group": group, **patch, "changed": changed})


def set_member(url: NodeUrl, name: Name, account: Account, role: Role, output: Output) -> None:
    """Add a member, change a member's role, or remove a member."""
    group = owner_name(name)
    account = owner_name(account)
    wanted = None if role == "none" else role
    answer = change(
        url,
        {group: {"members": {account: wanted}}},
        f"{group} is unchanged",
        check_with=LIST_COMMAND,
    )
    changed = bool(answer.get("changed"))
    show_replaced(answer, output)
    show_notes(answer, output)
    if wanted is None and not changed:
        output.warning(
            f"{account} was not a member of {group}; check the spelling with: {LIST_COMMAND}"
        )
    output.result({"group": group, "account": account, "role": wanted, "changed": changed})

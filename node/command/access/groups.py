"""``gitquorum group add | list | set | remove``: groups, which are sets of accounts with a role each.

A member's role applies to the repositories that the group owns.
"""

from collections.abc import Callable
from typing import Any

from node.command.access.records import change, check_kind, owned_by, owner_name, records
from node.command.output import CommandError, Exit, Output, table

LIST_COMMAND = "gitquorum group list"


def add(url: str, name: str, output: Output) -> dict[str, Any]:
    group = owner_name(name)
    if not change(url, {group: {"kind": "group"}}, f"{group} was not added", check_with=LIST_COMMAND):
        raise CommandError(f"{group} exists already; see: {LIST_COMMAND}")
    older = owned_by(url, group)
    lines = [f"{group} is now a group; add members with: gitquorum group set {group} NAME write"]
    if older:
        lines.append(f"these repositories are {group}'s now: {', '.join(older)}")
    output.result({"group": group, "repositories": older}, "\n".join(lines))
    return {"group": group, "repositories": older}


def show_list(url: str, output: Output) -> list[dict[str, Any]]:
    """Lists the groups that the caller may edit."""
    found = [{"group": name, "members": record["members"]} for name, record in _groups(url).items()]
    rows = [(each["group"], ", ".join(f"{name} ({role})" for name, role in each["members"].items())) for each in found]
    output.result(found, table(("group", "members"), rows) if found else "no groups that you may edit")
    return found


def _groups(url: str) -> dict[str, dict[str, Any]]:
    everything = records(url).items()
    return {name: {"members": {}, **record} for name, record in everything if record.get("kind") == "group"}


def set_member(url: str, name: str, member: str, role: str, output: Output) -> dict[str, Any]:
    """Sets a member's role to read, write or admin. ``none`` removes the account, and warns if it was not a member."""
    group, account = owner_name(name), owner_name(member)
    wanted = None if role == "none" else role
    changed = change(url, {group: {"members": {account: wanted}}}, f"{group} is unchanged", check_with=LIST_COMMAND)
    if wanted is None and not changed:
        output.warning(f"{account} was not a member of {group}; check the spelling with: {LIST_COMMAND}")
    output.result({"group": group, "account": account, "role": wanted, "changed": changed})
    return {"changed": changed}


def remove(url: str, name: str, output: Output, confirm: Callable[[str], bool]) -> dict[str, Any]:
    """Removes a group permanently. Its name cannot be reused, so that old grants do not pass to others."""
    group = owner_name(name)
    check_kind(url, group, "group")
    left = owned_by(url, group)
    if not confirm(f"Remove the group {group}? The name cannot be reused."):
        raise CommandError(f"{group} was not removed")
    if not change(url, {group: None}, f"{group} was not removed", check_with=LIST_COMMAND):
        raise CommandError(f"there is no group {group}; see: {LIST_COMMAND}", Exit.NOT_FOUND)
    lines = [f"removed {group}"]
    if left:
        lines.append(f"these repositories belong to the cluster's admins now: {', '.join(left)}")
    output.result({"group": group, "removed": True, "repositories": left}, "\n".join(lines))
    return {"removed": True}

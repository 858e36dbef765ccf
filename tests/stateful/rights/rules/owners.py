"""Accounts and groups: adding, renaming, and their members, grants and flags."""

from tests.stateful.rights import commands
from tests.stateful.rights.lineage import NO_CHOICE
from tests.stateful.rights.model import ROLES
from tests.stateful.rights.rules import edit
from tests.stateful.rights.rules.credentials import any_choice


@edit(2)
def add_account(s):
    return commands.add_owner("user", _new_name(s), next(s.numbers), admin=s.chance(0.15))


@edit(1)
def add_group(s):
    return commands.add_owner("group", _new_name(s), next(s.numbers))


@edit(5)
def rename_owner(s, number=None):
    number = number or s.owner()
    former = [name for name in s.model.names_of(number) if name != s.model[number].name]
    new = s.pick(former) if former and s.chance(0.25) else _new_name(s)
    return commands.rename_owner(s.model[number].kind, s.model[number].name, new)


@edit(2)
def change_cluster_admin(s):
    account = s.pick(
        [each for each in s.model.living("user") if s.model[each].admin] or [s.account()]
    )
    is_admin = s.model[account].admin
    choice = any_choice(s) if is_admin else NO_CHOICE
    return commands.set_admin(s.name(account), not is_admin, choice)


@edit(3)
def enable_account(s):
    return commands.enable(
        s.name(
            s.pick(
                [each for each in s.model.living("user") if s.model[each].disabled] or [s.account()]
            )
        )
    )


@edit(6)
def set_member(s):
    return commands.set_member(s.name(s.group()), s.name(s.account()), s.pick((*ROLES, "none")))


@edit(1)
def let_writers_create(s):
    return commands.let_writers_create(s.name(s.group()), s.chance(0.8))


@edit(4)
def grant_in_all_repositories(s):
    """Prefers the owner of a repository, so that decisions change."""
    owner = s.model[s.repository()].owner
    owner = owner if s.model.exists(owner) else s.owner()
    return commands.grant(s.name(owner), s.name(s.owner()), s.pick((*ROLES, "none")))


@edit(2)
def set_creator(s):
    return commands.set_creator(s.name(s.group()), s.name(s.owner()), s.chance(0.8))


def _new_name(s):
    """Two commands that run at once often choose the same name."""
    return f"name-{len(s.model.names)}{s.pick('ab')}"

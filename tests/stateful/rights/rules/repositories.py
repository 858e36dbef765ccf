"""Grants, visibility, renames, transfers and the trash.
Repositories have few names, so those are often reused."""

from tests.stateful.rights import commands
from tests.stateful.rights.decisions import Request, allows, includes
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import OPERATOR, ROLES
from tests.stateful.rights.rules import edit, rule
from tests.stateful.rights.rules.owners import grant_in_all_repositories
from tests.stateful.rights.scenario import TEMPLATE, TEMPLATE_REFS
from tests.stateful.scenario import NoEffect, require

NAMES = ("web", "lib", "app")
LISTERS_MAX = 4
VISIBILITIES = ("private", "private", "internal", "public")


@edit(6)
def grant(s):
    return commands.grant(
        s.name(s.repository()),
        s.name(s.account() if s.chance(0.6) else s.group()),
        s.pick((*ROLES, "none")),
    )


@rule(2)
def list_repositories(s):
    """After a grant in all repositories, each caller's list has exactly what it may read."""
    perform(s, grant_in_all_repositories(s))
    model = s.model
    credentials = s.credentials()
    for credential in s.rng.sample(credentials, min(len(credentials), LISTERS_MAX)):
        headers = {"Authorization": f"Bearer {s.secret_of(credential)}"}
        answer = s.must("GET", "/repos", None, headers)
        names = {each["repo_id"] for each in answer.json["repositories"]}
        listed = names - {TEMPLATE, "gitquorum/access"}
        readable = {
            model.name_of(each)
            for each in model.having()
            if allows(model, credential, Request("read", each))
        }
        require(listed == readable, f"{credential} may read {readable}, but finds {listed}")


@edit(3)
def change_visibility(s):
    return commands.set_visibility(s.name(s.repository()), s.pick(VISIBILITIES))


@edit(1)
def archive(s):
    repository = s.pick(
        [each for each in s.model.having() if s.model[each].archived] or [s.repository()]
    )
    return commands.archive(s.name(repository), not s.model[repository].archived)


@edit(2)
def create_repository(s):
    return commands.fork(TEMPLATE, _name_in(s, s.owner()), next(s.numbers), TEMPLATE_REFS)


@rule(1)
def fork_as_a_member(s):
    number = next(s.numbers)
    group = s.group()
    forking = commands.fork_as_member(
        s.name(s.repository()), f"{s.name(group)}/fork-{number}", number
    )
    named = (group, *s.model[group].creators)
    members = [
        each
        for each in s.credentials()
        if any(includes(s.model, owner, s.holder_of(each)) for owner in named)
    ]
    perform(s, forking._replace(by=s.pick(members)))


@edit(3)
def rename_repository(s):
    repository = s.repository()
    owner = s.model[repository].owner
    return commands.rename_repository(
        s.name(repository), _name_in(s, owner if s.model.exists(owner) else s.owner())
    )


@edit(4)
def transfer(s):
    return commands.rename_repository(
        s.name(s.repository()), _name_in(s, s.owner()), keep_access=s.chance(0.4)
    )


@edit(2)
def delete_repository(s):
    return commands.delete(s.name(s.repository()), permanent=s.chance(0.3))


@edit(2)
def undelete_repository(s):
    if not s.model.having("trash"):
        perform(s, commands.delete(s.model.name_of(s.repository()))._replace(by=OPERATOR))
    number = s.pick(s.model.having("trash"))
    name = s.model.name_of(number)
    owner = s.model[number].owner
    keys = [each["id"] for each in s.read("/-/trash")["repositories"] if each["repo_id"] == name]
    if len(keys) > 1:
        raise NoEffect  # the model does not know the IDs of namesakes
    require(keys, f"the trash does not list {name}")
    words = ("--id", keys[0]) if s.chance(0.4) else (f"{s.name(owner)}/{s.model[number].name}",)
    return commands.undelete(
        words, number, name if s.model.exists(owner) and s.chance(0.7) else _name_in(s, s.owner())
    )


def _name_in(s, owner):
    return f"{s.name(owner)}/{s.pick(NAMES)}"

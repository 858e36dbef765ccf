"""A group's rule holds for its repository, also after a rename of the group, and does not obstruct
a restore."""

from contextlib import suppress

from tests.stateful.model import Repository
from tests.stateful.rules import backups, refs, repositories, restores, rule, settings, statuses
from tests.stateful.rules.required_statuses import STABLE
from tests.stateful.scenario import NoEffect, require


@rule(1)
def require_a_status_for_a_group(s):
    number = next(s.numbers)
    owner = f"ruled-{number}"
    s.must("PATCH", "/access", {owner: {"kind": "group", "protect": settings.RULES}})
    name = f"{owner}/own"
    s.must("POST", "/repos", {"repo_id": name})
    s.model.live[name] = Repository(number, {number})
    s.focus = name
    commit = refs.push_commit(s)
    if s.chance(0.5):
        s.cluster.must("group", "rename", owner, f"{owner}-new")
        s.focus = f"{owner}-new/own"
        s.model.live[s.focus] = s.model.live.pop(name)
        name = s.focus
    _refused(s, name, STABLE, commit)
    statuses.post_status(s, commit, "build", states=["success"])
    refs.push(s, name, STABLE, commit)
    statuses.post_status(s, commit, "build", states=["failure"])
    if s.chance(0.5) and not backups.back_up(s).code:
        repositories.delete_permanently(s, name)
        restores.restore_fully(s, "--only", name)
        require(name in s.model.live, f"{name} was not restored under its name")
    refs.push(s, name, STABLE, None)
    _refused(s, name, STABLE, commit)
    repositories.delete_permanently(s, name)


def _refused(s, name, ref, commit):
    with suppress(NoEffect):
        refs.push(s, name, ref, commit, forbidden=True)

"""Creating, forking, renaming and deleting repositories.
There are few names, so they are often reused."""

import time

from tests.stateful.model import DAY_S, Repository, Trashed
from tests.stateful.rules import cluster_check, refs, rule, situation
from tests.stateful.scenario import NoEffect, require

NAMES = ("acme/a", "acme/b", "acme/c")
SLACK_S = 60
"""How much earlier than the test's clock a node may have dated a deletion."""
EXPIRED = situation("a repository expires in the trash")


@rule(4)
def turn_to_another_repository(s):
    s.focus = s.pick(name for name in s.model.live if name != s.focus)


@rule(2)
def create_repository(s, name=None):
    name = name or _free_name(s)
    s.must("POST", "/repos", {"repo_id": name})
    number = next(s.numbers)
    _add(s, name, Repository(number, {number}))
    s.write_randomly(s.pick((0, 4, 8)))


@rule(2)
def fork(s):
    parent, original = refs.with_commits(s)
    name = _free_name(s)
    s.must("POST", "/repos", {"repo_id": name, "from": parent})
    number = next(s.numbers)
    copy = Repository(number, {number}, original.head, dict(original.refs), parent=original.number)
    copy.allowed_bytes = original.allowed_bytes  # it shares the parent's packs
    copy.orphans = set(original.orphans)
    _add(s, name, copy)


@rule(2)
def rename(s, new=None, **options):
    old, repository = s.repository()
    new = new or s.pick(NAMES)
    if old == new:
        raise NoEffect
    answer = s.send("POST", f"/repos/{old}/rename", {"to": new, **options})
    require(
        answer.status == (409 if _is_taken(s, new) else 200),
        f"renaming {old} to {new} is answered with {answer}",
    )
    if not answer.ok:
        raise NoEffect
    del s.model.live[old]
    _add(s, new, repository)
    for hook in s.model.hooks.values():
        hook["repos"] = [new if each == old else each for each in hook["repos"]]


@rule(2)
def delete(s, name=None):
    name = name or s.repository()[0]
    repository = s.model.live[name]
    s.must("DELETE", f"/repos/{name}")
    hooks = _give_up(s, name)
    if days := s.model.trash_days:
        time.sleep(0.1)  # the trash is a local read
        new = [
            each["id"]
            for each in s.read("/-/trash")["repositories"]
            if each["id"] not in s.model.trash
        ]
        require(len(new) == 1, f"{name} was deleted, but the new entries of the trash are {new}")
        s.model.trash[new[0]] = Trashed(name, repository, days * DAY_S, time.time(), hooks=hooks)


@rule(1)
def create_and_delete(s):
    """Puts a repository in the trash, but leaves those alone that the other rules have filled."""
    name = f"acme/brief-{next(s.numbers)}"
    s.must("POST", "/repos", {"repo_id": name})
    number = next(s.numbers)
    s.model.live[name] = Repository(number, {number})
    delete(s, name)


@rule(1)
def delete_permanently(s, name=None):
    name = name or s.repository()[0]
    s.must("DELETE", f"/repos/{name}?permanent=true")
    _give_up(s, name)


@rule(2)
def reuse_name(s):
    name, _ = s.repository()
    s.attempt(s.pick((delete, delete_permanently, rename)))
    if _is_taken(s, name):
        raise NoEffect
    create_repository(s, name)


@rule(3)
def undelete(s):
    key = _kept(s)
    name = _free_name(s)
    s.must("POST", f"/-/trash/{key}/undelete", {"to": name})
    trashed = s.model.trash.pop(key)
    _add(s, name, trashed.repository)
    s.model.hooks |= {each: {**hook, "repos": [name]} for each, hook in trashed.hooks.items()}


@rule(1)
def purge(s):
    key = _kept(s)
    s.must("DELETE", f"/-/trash/{key}")
    del s.model.trash[key]


@rule(1)
def set_retention(s):
    days = s.pick((0, 1, 7, 30, 450))
    s.must("PATCH", "/-/trash", {"days": days})
    s.model.trash_days = days


def _give_up(s, name):
    """Removes a repository and its hooks from the model, and returns those.
    Its user no longer wants its lost writes."""
    writes = s.model.live.pop(name).writes
    for saved in (
        each
        for model in s.backups.saved.values()
        for each in model.live.values()
        if each.writes & writes
    ):
        s.backups.lost -= saved.writes
    return {
        each: s.model.hooks.pop(each)
        for each, hook in list(s.model.hooks.items())
        if hook["repos"] == [name]
    }


def _kept(s):
    """Returns the ID of a repository that must still be in the trash."""
    if not s.model.trash:
        s.attempt(delete)
    return s.pick(key for key, each in s.model.trash.items() if _left_s(each) > 0)


def _left_s(trashed):
    return trashed.deleted_at + trashed.kept_s - SLACK_S - time.time()


def _is_taken(s, name):
    return name in s.model.live or name in s.model.unfinished


def _free_name(s):
    return s.pick(name for name in NAMES if not _is_taken(s, name))


def _add(s, name, repository):
    s.model.live[name] = repository
    s.focus = name
    s.doubt(name)


def check_expiry(s):
    """Call this when all nodes have run for a minute with right clocks.
    The trash must then have nothing overdue."""
    listed = {each["id"] for each in s.read("/-/trash")["repositories"]}
    for key, each in s.model.trash.items():
        each.counted_from = each.counted_from or time.time()
        late_s = time.time() - each.counted_from - each.kept_s
        require(
            key not in listed or late_s < 3600,
            f"{key} is still in the trash, {late_s / DAY_S:.2f} days late",
        )


@cluster_check
def check_trash(s):
    trash = s.model.trash
    shown = s.read("/-/trash")
    require(
        shown["days"] == s.model.trash_days,
        f"the trash keeps repositories for {shown['days']} days",
    )
    listed = {each["id"]: each["repo_id"] for each in shown["repositories"]}
    for key in [key for key in trash if key not in listed]:
        early_s = _left_s(trash.pop(key))
        require(early_s <= 0, f"{key} has left the trash {early_s / DAY_S:.2f} days early")
        s.counts[EXPIRED] += 1
    require(
        listed == {key: each.name for key, each in trash.items()},
        f"the trash has {listed} instead of {list(trash)}",
    )

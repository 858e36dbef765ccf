"""Push mirrors. A mirror that is shown as current has an equal target, and the cure that each other
state names makes it current.

A mirror's record is among the model's hooks, so it follows its repository in the same way.
``other_host.py`` checks that a paused mirror sends nothing, and that none discards others' work.
"""

import time
from fnmatch import fnmatchcase

from tests.longruns.accidents.deployment import Violation
from tests.stateful.rules import (
    backups,
    cluster_check,
    disasters,
    refs,
    repositories,
    restores,
    rule,
    settings,
)
from tests.stateful.rules.settings import MIRRORS
from tests.stateful.scenario import NoEffect, require, require_equal

MIRRORS_MAX = 2
"""A waiting mirror makes every simulated second more costly."""
SHORT_WAITS_S = (1,) * 30
LONG_WAITS_S = SHORT_WAITS_S + (60,) * 11
"""After a long failure, a mirror pauses for up to ten minutes."""
SEND_S = 2
"""The time in which a mirror would send a push, or stop after its removal."""


@rule(2)
def add_mirror(s, *, of_owner=False):
    """A mirror takes no room in its repository, so a full quota does not prevent it."""
    name, repository = s.repository()
    if len(_mirrors(s)) >= MIRRORS_MAX:
        remove_mirror(s)
    host = s.cluster.other_host
    number = next(s.numbers)
    mirror = f"copy-{number}"
    of_owner = of_owner or s.chance(0.5)
    record = {
        "url": host.url_of(mirror) if of_owner or s.chance(0.5) else host.url_of(mirror, "fixed"),
        "repos": [_all_of_owner(name) if of_owner else name],
    }
    if s.chance(0.3):
        record["refs"] = [repository.head, "refs/tags/*"]
    fills_quota = "quota_bytes" not in repository.settings and s.chance(0.2)
    if fills_quota:
        settings.set_setting(s, name, "quota_bytes", 1)

    wish = {"name": mirror, "token": host.new_token(mirror, number), **record}
    host.running.add(mirror)
    s.must("POST", MIRRORS, wish)
    s.model.hooks[mirror] = record | {"format": "mirror"}
    again = s.send("POST", MIRRORS, wish)
    require(again.status == 409, f"adding {mirror} again is answered with {again}")
    if fills_quota:
        settings.set_setting(s, name, "quota_bytes", None)
    return mirror


@rule(2)
def remove_mirror(s, mirror=None):
    mirror = mirror or s.pick(_mirrors(s) or [add_mirror(s)])
    s.must("DELETE", f"{MIRRORS}/{mirror}")
    del s.model.hooks[mirror]
    time.sleep(SEND_S)
    s.cluster.other_host.running.discard(mirror)


@rule(1)
def write_to_a_mirrored_repository(s):
    mirror, _ = _current(s)
    s.write_randomly(2)
    s.attempt(s.pick((refs.force_push, refs.delete_ref, refs.push_large_file)))
    s.check()
    _cure(s, mirror)


@rule(1)
def replace_a_mirrors_token(s):
    mirror, _ = _current(s)
    s.cluster.other_host.new_token(mirror, next(s.numbers))
    _push(s)
    _await_problem(s, mirror, "token-refused")
    _cure(s, mirror)


@rule(1)
def retry_a_refused_ref(s):
    """A second admin may ask again."""
    mirror, name = _current(s)
    protected = s.cluster.other_host.protected
    protected.add(s.model.live[name].head)
    try:
        _push(s)
        time.sleep(SEND_S)
        s.check()
    finally:
        protected.clear()
    for _ in range(s.pick((1, 2))):
        s.must("POST", f"{MIRRORS}/{mirror}/retry")
    _cure(s, mirror)


@rule(1)
def move_a_ref_at_the_target(s):
    """Somebody else commits to the default branch there, or deletes another ref."""
    mirror, name = _current(s)
    host = s.cluster.other_host
    repository = s.model.live[name]
    url = _targets(s, mirror)[name]
    ref = s.pick(_sent(s, mirror, repository))
    if ref == repository.head or s.chance(0.5):
        value = host.repositories[url][ref] = s.rng.randbytes(20).hex()
    else:
        value = None
        host.repositories[url].pop(ref, None)
    s.cluster.record(f"somebody sets {ref} of {url} to {value}")
    if s.chance(0.5):
        _push(s)
    _await_conflict(s, mirror, ref, value)
    return mirror


@rule(1)
def overwrite_at_the_target(s):
    _cure(s, move_a_ref_at_the_target(s))


@rule(1)
def import_a_mirror(s):
    """An import leaves an existing mirror running, and adds a missing one as paused."""
    mirror, _ = _current(s)
    record = s.model.hooks[mirror]
    key = f"hook:{mirror}"
    exported = {key: s.read("/access")["records"][key]}
    s.must("PATCH", "/access", exported)
    s.check()
    remove_mirror(s, mirror)
    s.must("PATCH", "/access", exported)
    s.model.hooks[mirror] = record
    _push(s)
    time.sleep(SEND_S)
    return mirror


@rule(1)
def resume_mirror(s):
    """A second admin may resume it again."""
    paused = sorted(_mirrors(s).keys() - s.cluster.other_host.running)
    mirror = s.pick(paused or [import_a_mirror(s)])
    s.check()
    for _ in range(s.pick((1, 2))):
        _resume(s, mirror)
    _cure(s, mirror)


@rule(1)
def transfer_a_mirrored_repository(s):
    """The repository takes its own mirror along, and leaves that of its owner behind."""
    mirror, name = _current(s)
    repositories.rename(s, f"ada/{name.partition('/')[2]}", keep_access=True)
    s.check()
    commit = _push(s)
    _cure(s, mirror)
    targets = s.cluster.other_host.repositories
    is_sent = any(commit.oid in targets[url].values() for url in targets if f"/{mirror}/" in url)
    is_covered = s.focus in _targets(s, mirror)
    require(is_sent == is_covered, f"after the transfer, {mirror} has {commit}: {is_sent}")
    s.check()
    repositories.rename(s, name, keep_access=True)


@rule(1)
def roll_back_a_mirrored_push(s):
    mirror, name = _current(s)
    disasters.make_cold_copy(s)
    lost = _push(s)
    _cure(s, mirror)
    disasters.put_back_cold_copy(s)
    _push(s)
    time.sleep(SEND_S)
    s.check()
    _resume(s, mirror)
    time.sleep(SEND_S)
    # After a write that is dated in the future, an earlier restore seems to follow the resume.
    problems = s.read(f"{MIRRORS}/{mirror}")["problems"]
    if any(each["code"] == "paused" and each["repository"] for each in problems):
        _resume(s, mirror)
    _await_conflict(s, mirror, s.model.live[name].head, lost.oid)


@rule(1)
def restore_a_mirrored_repository(s):
    """The owner's mirror keeps running, but pauses for the restored repository."""
    mirror, name = _current(s, of_owner=True)
    if backups.back_up(s).code:  # the folder has writes that the cluster has lost
        backups.change_store(s)
        backups.back_up(s)
    lost = _push(s)
    _cure(s, mirror)
    repositories.delete_permanently(s, name)
    writes = len(s.cluster.other_host.writes)
    url = s.cluster.other_host.url_of(mirror, name.partition("/")[2])
    restores.restore_fully(s, "--number", max(s.backups.saved), "--only", name)
    if name not in s.model.live:  # it was erased to stay within LIVE_MAX
        raise NoEffect
    _await_problem(s, mirror, "paused")
    sent = [each for each in s.cluster.other_host.writes[writes:] if each[0] == url]
    require(not sent, f"{mirror} has sent {sent} from a restored repository")
    _resume(s, mirror)
    _await_conflict(s, mirror, s.model.live[name].head, lost.oid)


@cluster_check
def check_mirrors(s):
    host = s.cluster.other_host
    host.check(s.model.replaced)
    for mirror in _mirrors(s):
        shown = s.read(f"{MIRRORS}/{mirror}")
        require(
            settings.is_paused(shown) == (mirror not in host.running),
            f"{mirror} must {'run' if mirror in host.running else 'be paused'}, but is {shown}",
        )
        if shown["state"] == "current":
            _check_targets(s, mirror)


def _check_targets(s, mirror):
    host = s.cluster.other_host
    for name, url in _targets(s, mirror).items():
        repository = s.model.live[name]
        sent = _sent(s, mirror, repository)
        ours = {ref: target.oid for ref, target in sent.items()}
        theirs = host.repositories.get(url, {})
        require_equal(_selected(s, mirror, theirs), ours, f"{mirror} is current, but at {url}")
        commits = {commit for target in sent.values() for commit in target.commit.history}
        lacking = [
            each for each in commits if each.is_large and each.content not in host.files[url]
        ]
        require(not lacking, f"{mirror} is current, but {url} lacks the large files of {lacking}")


# ---------------------------------------------------------------- what an admin does


def _current(s, *, of_owner=False):
    """Returns a current mirror, and a writable repository whose default branch it sends."""
    settings.lift_restrictions(s)
    name, repository = s.repository()
    if repository.head not in repository.refs:
        _push(s)
    fitting = [
        mirror
        for mirror, record in _mirrors(s).items()
        if name in _targets(s, mirror)
        and repository.head in _sent(s, mirror, repository)
        and not (of_owner and name in record["repos"])
    ]
    mirror = s.pick(fitting or [add_mirror(s, of_owner=of_owner)])
    _cure(s, mirror)
    return mirror, name


def _cure(s, mirror):
    """Does what the mirror's errors say, until it is current."""
    host = s.cluster.other_host
    for shown in _states(s, mirror, "current", LONG_WAITS_S):
        if shown["state"] == "current":
            _check_targets(s, mirror)
            return
        codes = {each["code"] for each in shown["problems"]}
        if "held" in codes or s.model.unfinished:
            raise NoEffect
        if "paused" in codes:
            _resume(s, mirror)
        elif "token-refused" in codes:
            _replace_token(s, mirror)
        elif conflicts := _conflicts(shown):
            host.permits |= {(mirror, each["ref"], each["oid"]) for each in conflicts}
            ids = [each["id"] for each in conflicts]
            s.must("POST", f"{MIRRORS}/{mirror}/overwrite", {"conflicts": ids})


def _resume(s, mirror):
    host = s.cluster.other_host
    host.check(s.model.replaced)
    was_running = mirror in host.running
    host.running.add(mirror)  # it may send before the answer arrives
    try:
        s.must("POST", f"{MIRRORS}/{mirror}/resume")
    except NoEffect:
        if not was_running:
            host.running.remove(mirror)
        raise


def _replace_token(s, mirror):
    token = s.cluster.other_host.new_token(mirror, next(s.numbers))
    s.must("PUT", f"{MIRRORS}/{mirror}/token", {"token": token})


def _push(s):
    return refs.push_commit(s, is_large=s.chance(0.3), main=True, may_be_stale=False)


def _await_conflict(s, mirror, ref, value):
    def is_wanted(problem):
        return any((each["ref"], each["oid"]) == (ref, value) for each in problem["conflicts"])

    _await_problem(s, mirror, "conflict", is_wanted)


def _await_problem(s, mirror, code, is_wanted=lambda problem: True):
    """An idle mirror may have a revoked token, which then shows first."""
    for shown in _states(s, mirror, f"shown with the code {code}", SHORT_WAITS_S):
        if any(each["code"] == code and is_wanted(each) for each in shown["problems"]):
            return
        require(shown["state"] != "current", f"{mirror} is current instead of {code}")
        if any(each["code"] == "token-refused" for each in shown["problems"]):
            _replace_token(s, mirror)


def _states(s, mirror, wanted, waits_s):
    """Yields the mirror's state before each wait, and fails after the last one."""
    for wait_s in waits_s:
        shown = s.read(f"{MIRRORS}/{mirror}")
        s.cluster.other_host.check(s.model.replaced)
        yield shown
        time.sleep(wait_s)
    raise Violation(f"{mirror} should be {wanted}, but is {shown}")


def _conflicts(shown):
    return [conflict for each in shown["problems"] for conflict in each["conflicts"]]


# ---------------------------------------------------------------- what the model says


def _mirrors(s):
    return {name: hook for name, hook in s.model.hooks.items() if settings.is_mirror(hook)}


def _targets(s, mirror):
    """Maps each repository that the mirror covers to the URL of its target."""
    record = s.model.hooks[mirror]
    return {
        name: record["url"].format(name=name.partition("/")[2])
        for name in s.model.live
        if name in record["repos"] or _all_of_owner(name) in record["repos"]
    }


def _sent(s, mirror, repository):
    return _selected(s, mirror, repository.refs)


def _selected(s, mirror, values):
    patterns = s.model.hooks[mirror].get("refs", ("refs/heads/*", "refs/tags/*"))
    return {
        ref: target
        for ref, target in values.items()
        if any(fnmatchcase(ref, pattern) for pattern in patterns)
    }


def _all_of_owner(name):
    return f"{name.partition('/')[0]}/*"

"""A restore that is interrupted at each of its writes, while the cluster is in use, ends like an
uninterrupted one that is followed by the same edits.

An edit concerns only what the interrupted cluster already has, so it means the same in both.
"""

import shutil
from contextlib import suppress
from unittest.mock import patch

from tests.stateful.commits import Commit, push_request
from tests.stateful.limits import HOOK_ORIGIN
from tests.stateful.model import Backups
from tests.stateful.rules import disasters, rule, situation
from tests.stateful.scenario import NoEffect, require, require_equal
from tests.support.interruptions import killed_before

USERS = ("bob", "eve")
GROUPS = ("acme", "legal")
SHORT_NAMES = ("app", "web", "doc")
RUNS_MAX = 60
MOVED = situation("a half-restored cluster renames a repository", "interrupt_each_write")


@rule(1)
def interrupt_each_write(s):
    arrived = s.cluster.folder / f"arrived-{next(s.numbers)}"
    first = arrived.with_suffix(".first")
    later = arrived.with_suffix(".later")
    disasters.replace_cluster(s)
    _fill(s)
    _edit(s, 4)
    saved_names = set(s.listed())
    s.cluster.must("backup", first)
    shutil.copytree(first, later)
    _edit_without_closing(s)
    s.cluster.must("backup", later)

    s.cluster.found_again()
    shutil.copytree(first, arrived)
    with patch(
        "node.cli.client.records.CHANGED_MAX", 2
    ):  # so that the accounts need several writes
        edits = _restore_in_steps(s, arrived, later, saved_names)
    continued = _state(s)

    s.cluster.found_again()
    s.cluster.must("restore", first)
    for edit in edits:
        s.must(*edit)
    require_equal(continued, _state(s), "the continued restore differs from an uninterrupted one")

    disasters.replace_cluster(s)
    s.backups = Backups(s.backups.folder + 1, s.backups.store)


def _fill(s):
    owners = {name: {"kind": "user"} for name in USERS}
    owners |= {name: {"kind": "group", "members": {s.pick(USERS): "read"}} for name in GROUPS}
    s.must("PATCH", "/access", owners)
    s.must("POST", "/tokens", {"for": "bob", "name": "laptop"})
    for name in ("acme/app", "acme/web"):
        s.must("POST", "/repos", {"repo_id": name})
        commit = Commit(next(s.numbers), None, name.encode(), False, prefix="")
        request = push_request("refs/heads/main", None, commit, commit.objects)
        kind = {"Content-Type": "application/x-git-receive-pack-request"}
        s.must("POST", f"/{name}.git/git-receive-pack", request, kind)
        rules = {"HEAD": {"push": ["admin", "bob"]}} if s.chance(0.5) else {}
        s.must("PATCH", "/access", {name: {"grants": {"bob": "write"}, "protect": rules}})
        s.must("POST", "/tokens", {"for": name, "name": "ci", "may": "read"})
    s.must("POST", "/hooks", {"name": "ci", "url": f"{HOOK_ORIGIN}/ci", "repos": ["acme/web"]})


def _restore_in_steps(s, folder, later, saved_names):
    """Lets each run make one write that the earlier runs have not made. Returns the edits."""
    edits = []
    results = []
    writes = 1
    events = [
        lambda: shutil.copytree(later, folder, dirs_exist_ok=True),
        lambda: s.cluster.must("take-over"),
        lambda: s.cluster.must("backup", folder),
    ]

    def restore():
        results.append(s.cluster.operate("restore", folder))

    for _ in range(RUNS_MAX):
        before = _versions(s)
        s.cluster.record(f"the next restore is killed before its write number {writes + 1}")
        if not killed_before(writes, restore, files=False, processes=False):
            require(not results[-1].code, f"the last run has failed: {results[-1].err}")
            return edits
        if _versions(s) == before:
            writes += 1
            continue
        writes = 1
        s.counts["(interrupted restores)"] += 1
        # A name that the restore has yet to create is taken in the uninterrupted cluster.
        deleted = sum(method == "DELETE" for method, *_ in edits)
        reserved = saved_names if len(s.listed()) + deleted < len(saved_names) else ()
        made = _edit(s, s.pick((0, 1, 2)), reserved, deletes=True)
        s.counts[MOVED] += any(path.endswith("/rename") for _, path, *_ in made)
        edits += made
        if events and s.chance(0.25):
            events.pop(0)()
    require(False, "the restore makes no progress")


def _edit(s, count, reserved=(), *, deletes=False):
    """Makes random edits, and returns their requests."""
    made = []
    kinds = (_move, _move, _grant, _revoke, *([_delete] if deletes else []))
    for _ in range(count):
        with suppress(NoEffect):
            request = s.pick(kinds)(s, reserved)
            s.must(*request)
            made.append(request)
    return made


def _edit_without_closing(s):
    """What a later backup closes would stay closed, unless an earlier run had restored it."""
    old = s.pick(s.listed())
    new = f"{old.partition('/')[0]}/later"
    s.must("POST", f"/repos/{old}/rename", {"to": new})
    s.must("PATCH", "/access", {new: {"grants": {s.pick(USERS): "admin"}}})
    s.must("PATCH", "/access", {s.pick(GROUPS): {"members": {s.pick(USERS): "admin"}}})


def _move(s, reserved):
    """Renames or transfers a repository, perhaps to a name that another one has had."""
    listed = s.listed()
    names = (f"{owner}/{name}" for owner in GROUPS for name in SHORT_NAMES)
    new = s.pick(name for name in names if name not in listed and name not in reserved)
    return "POST", f"/repos/{s.pick(listed)}/rename", {"to": new}


def _delete(s, _):
    return "DELETE", f"/repos/{s.pick(s.listed())}?permanent={s.pick(('true', 'false'))}"


def _grant(s, _):
    records = s.read("/access")["records"]
    role = {s.pick(name for name in USERS if name in records): s.pick(("read", "admin"))}
    name = s.pick((*s.listed(), *(name for name in GROUPS if name in records)))
    return "PATCH", "/access", {name: {"grants" if "/" in name else "members": role}}


def _revoke(s, _):
    name, field, key = s.pick(
        (name, field, key)
        for name, record in s.read("/access")["records"].items()
        for field in ("grants", "members", "tokens")
        for key in record.get(field, ())
        if name != "ada"
    )
    return "PATCH", "/access", {name: {field: {key: None}}}


def _versions(s):
    """Every write of a restore changes one of these."""
    return s.listed(), s.read("/access/log"), s.read("/-/restoration")


def _state(s):
    """The cluster's own admin has other tokens in each cluster.
    A hook whose only repository was deleted is not restored."""
    records = s.read("/access")["records"]
    records = {name: each for name, each in records.items() if each.get("repos", True)}
    state = {f"the record {name}": each for name, each in records.items() if each and name != "ada"}
    for name in s.listed():
        refs = s.read(f"/repos/{name}/refs")["refs"]
        state[f"the refs of {name}"] = {each["name"]: each["oid"] for each in refs}
    return state

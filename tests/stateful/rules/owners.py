"""Renaming an account that owns a repository and has a grant.
The command may be killed, and is then run again."""

import time

from tests.stateful.model import Repository
from tests.stateful.rules import backups, repositories, rule, situation
from tests.stateful.scenario import NoEffect, require
from tests.support.interruptions import killed_before

KILLED = situation("a rename of an account is killed", "rename_account")


@rule(1)
def rename_account(s):
    shared, repository = s.repository()
    if "grants" in repository.settings:
        raise NoEffect
    number = next(s.numbers)
    old = f"old-{number}"
    new = f"new-{number}"
    s.must("PATCH", "/access", {old: {"kind": "user"}, shared: {"grants": {old: "write"}}})
    token = s.must("POST", "/tokens", {"for": old, "name": "laptop"}).json["token"]
    s.must("POST", "/repos", {"repo_id": f"{old}/own"})
    if killed_before(
        s.pick((0, 1)),
        lambda: s.cluster.operate("user", "rename", old, new),
        files=False,
        processes=False,
    ):
        s.counts[KILLED] += 1
    result = s.cluster.operate("user", "rename", old, new)
    require(not result.code, f"the rename has failed: {result.err}")
    s.model.live[f"{new}/own"] = Repository(number, {number})
    repository.settings["grants"] = {new: "write"}
    repository.set_at["grants"] = time.time()
    for name in (f"{old}/own", f"{new}/own", shared):
        s.must("GET", f"/repos/{name}", headers={"Authorization": f"Bearer {token}"})
    s.check()
    if s.chance(0.3):
        backups.back_up(s)
    s.must("PATCH", "/access", {shared: {"grants": {old: None}}})
    del repository.settings["grants"]
    repository.set_at["grants"] = time.time()
    repositories.delete_permanently(s, f"{new}/own")

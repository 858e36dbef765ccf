"""An account joins, works and is removed.
The check of the settings then shows that it has left no grant or token behind."""

import time
from datetime import UTC, datetime

from tests.stateful.rules import faults, rule
from tests.stateful.scenario import require


@rule(1)
def join_and_leave(s):
    name = s.repository()[0]
    account = f"leaver{next(s.numbers)}"
    s.cluster.start_node()
    s.doubt()
    s.must("PATCH", "/access", {account: {"kind": "user"}, name: {"grants": {account: "admin"}}})
    secret = s.must(
        "POST", "/tokens", {"for": account, "name": "laptop", "may": "all", "days": None}
    ).json["token"]
    earliest = _today()
    s.must("POST", "/tokens", {"for": name, "name": account}, {"Authorization": f"Bearer {secret}"})
    latest = _today()
    if s.chance(0.5):
        s.cluster.restart_node(s.pick(s.cluster.serving))
    if s.chance(0.5):
        faults.let_time_pass(s, s.pick(faults.PERIODS_S[:3]))
    (use,) = s.read(f"/-/last-use?for={account}")["credentials"]
    require(
        (use["last_used"] or "") <= latest and earliest <= (use["unused_after"] or earliest),
        f"{use} excludes {earliest}",
    )

    s.must("PATCH", "/access", {name: {"grants": {account: "write"}}})
    for _ in range(2):
        result = s.cluster.operate("user", "remove", account, "--yes", "--revoke")
        require(not result.code, f"user remove failed: {result.err}")
    left = s.read("/-/departures")["removed"]
    require(not left, f"removed names have left {left}")
    require(
        s.send("PATCH", "/access", {account: {"kind": "user"}}).status == 422,
        "a removed name was used again",
    )


def _today():
    return datetime.fromtimestamp(time.time(), UTC).date().isoformat()

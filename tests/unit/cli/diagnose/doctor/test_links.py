"""What doctor concludes from the nodes' measurements of their links, and its time limit."""

import json
import subprocess
import sys
from itertools import permutations
from pathlib import Path

import pytest

from node.cli.client.rest import NodeAnswer
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor import rates
from node.cli.diagnose.doctor.links import LinkTests

NAMES = ("a", "b", "c")
SOUND = {"lookup_s": 0.01, "small": "ok", "large_out": "ok", "large_in": "ok"}
OUT_LOST = SOUND | {"large_out": "failed"}
IN_LOST = SOUND | {"large_in": "failed"}
CONGESTED = "congestion or packet loss: 12 kB did not always arrive in time from a to c"
BLOCKED = {"small": "failed", "error": "timed out", "timed_out": True, "accepts_tcp": False}


def statuses_of(names=NAMES, *, down=(), suspected=()):
    def status(name):
        peers = [
            {"node_id": peer, "state": "suspected" if peer in suspected else "alive"}
            for peer in names
            if peer != name
        ]
        is_up = name not in down
        return {
            "url": f"https://{name}.test",
            "running": is_up,
            "serving": is_up,
            "reason": "timed out",
            "health": {"peers": peers} if is_up else None,
        }

    return {ClusterNode(name, 0, Path(), f"https://{name}.test"): status(name) for name in names}


def results(statuses, **changed):
    """``ab`` names the link from a to b. All other links of running nodes are sound."""
    running = {node.id for node, state in statuses.items() if state["serving"]}
    links = {
        (near, far): {
            "node_id": far,
            "url": f"https://{far}.test",
            **changed.get(near + far, SOUND),
        }
        for near, far in permutations(NAMES, 2)
        if near in running
    }
    return LinkTests(statuses, links)


@pytest.mark.parametrize(
    ("changed", "state", "detail"),
    [
        ({}, "ok", "each node connects to every other, and large packets pass both ways"),
        (
            {"ac": BLOCKED, "bc": BLOCKED},
            "problem",
            "one-way block: a, b cannot connect to c, but the other direction works (timed out)",
        ),
        (
            {"ac": OUT_LOST, "bc": OUT_LOST, "ca": IN_LOST, "cb": IN_LOST},
            "problem",
            "black hole: small packets pass, but large ones are lost from a, b to c",
        ),
        ({"ac": OUT_LOST}, "problem", CONGESTED),
        ({"ac": OUT_LOST | {"round_trip_s": 1.0}, "ca": IN_LOST}, "problem", CONGESTED),
        (
            {"ac": BLOCKED | {"accepts_tcp": True}},
            "problem",
            "large packets are probably lost: c accepts connections from a, but no answer arrives",
        ),
        (
            {"ac": {"small": "refused"}, "ca": {}},
            "note",
            "unknown: 2 links could not be tested, between a and c",
        ),
    ],
)
def test_a_fault_is_named_once(changed, state, detail):
    found = results(statuses_of(), **changed).findings()
    assert [(each.state, each.detail) for each in found] == [(state, detail)]


@pytest.mark.parametrize(
    ("lookup", "detail"),
    [
        ({"lookup_s": 3.0}, "slow DNS: on a, a lookup of b.test takes more than 3 s"),
        ({"lookup_error": "unknown"}, "a cannot resolve b.test, and uses the last known address"),
    ],
)
def test_bad_dns_is_named_although_the_link_works(lookup, detail):
    found = results(statuses_of(), ab=SOUND | lookup).findings()
    assert [each.detail for each in found if each.state == "problem"] == [detail]


def test_a_pair_with_only_established_connections_is_reported():
    found = results(statuses_of(), ab=BLOCKED, ba=BLOCKED).findings()
    assert "b cannot open new connections to a" in found[0].detail


@pytest.mark.parametrize("sends_heartbeats", [False, True])
def test_only_heartbeats_tell_a_blocked_node_from_a_dead_one(sends_heartbeats):
    statuses = statuses_of(down="c", suspected="c")
    link = BLOCKED | {"sends_heartbeats": sends_heartbeats}
    tests = results(statuses, ac=link, bc=link)
    tests.note_running_nodes()
    assert len(tests.findings()) == sends_heartbeats
    assert all(state["running"] for state in statuses.values()) is sends_heartbeats


def measured(monkeypatch, names, rate_of, round_trip_s=0.01):
    def get(url, path, *_, **__):
        rate = rate_of(url, path)
        body = {"out_mbit_per_s": rate, "in_mbit_per_s": rate, "round_trip_s": round_trip_s}
        return NodeAnswer(200, body | {"size_mbit": 2.1}) if rate else NodeAnswer(404, {})

    monkeypatch.setattr(rates, "get", get)
    found = rates.rates_suffice(statuses_of(names), set(permutations(names, 2)))
    return [(each.state, each.detail) for each in found]


@pytest.mark.parametrize(
    ("rate", "round_trip_s", "state", "words"),
    [
        (100, 0.01, "ok", "no thin link"),
        (1.9, 0.01, "note", "1.9 Mbit/s is free between c and a, b"),
        (0.9, 0.01, "problem", "0.9 Mbit/s is free between c and a, b"),
        (2.5, 0.6, "ok", "no thin link"),
        (None, 0.01, "note", "the rate is unknown for 2 of 3 pairs"),
    ],
)
def test_a_rate_is_judged_by_its_value_and_the_latency(
    monkeypatch, rate, round_trip_s, state, words
):
    (found,) = measured(
        monkeypatch, NAMES, lambda url, path: rate if "/c/" in path else 100, round_trip_s
    )
    assert found[0] == state
    assert words in found[1]


def test_one_slow_measurement_is_no_thin_link(monkeypatch):
    values = iter([0.9, 100])
    assert measured(monkeypatch, "ab", lambda *_: next(values))[0][0] == "ok"


@pytest.mark.parametrize(("count", "state"), [(5, "ok"), (7, "ok"), (8, "ok"), (64, "note")])
def test_only_a_large_cluster_is_sampled(monkeypatch, count, state):
    names = [f"node-{number}" for number in range(count)]
    assert measured(monkeypatch, names, lambda *_: 100)[0][0] == state


@pytest.mark.long
def test_the_process_ends_at_the_time_limit_although_a_check_never_does(tmp_path):
    program = """
import sys, threading
from node.__main__ import main
from node.cli.client.rest import at_once
from node.cli.diagnose.doctor import machine, run
run.LIMIT_S = 0.2
machine.environment = lambda: at_once(threading.Event.wait, [threading.Event()])
sys.exit(main(["-C", sys.argv[1], "doctor", "--json"]))
"""
    command = [sys.executable, "-c", program, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert ended.returncode == 1
    assert [each["check"] for each in json.loads(ended.stdout)] == ["time limit"]

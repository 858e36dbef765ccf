"""The measurements of ``bench/`` measure what they say: a small run of each, looked at for what must be right at any speed.

No time is judged here; the figures come from full runs.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.harness import Work
from tests.cluster.sources import sources

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]

ROOT = Path(__file__).parents[2]


def bench(name: str, *arguments: str) -> dict[str, Any]:
    command = [sys.executable, "-m", f"bench.{name}", *arguments, "--json"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=400, check=False)
    assert done.returncode == 0, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    assert found["cores"]
    return found


def test_every_kill_leaves_a_doubt_that_is_settled_as_it_must_be() -> None:
    seen = bench("in_doubt", "--kills", "3")
    assert seen["kills"] >= 3
    for way in ("before-decision", "before-commit-sent"):
        assert seen["by_way"][way]["count"] == 1
    assert seen["outcomes"]["committed"] >= 2, "a quorum held both: they are finished, never undone"
    assert set(seen["outcomes"]) <= {"committed", "aborted", "never committed"}


@pytest.mark.alone
def test_a_crowd_is_served_and_a_clone_of_it_costs_nothing(work: Work) -> None:
    (work.path / "noise").write_bytes(os.urandom(4 * 1024**2))
    work.git("add", "noise")
    work.commit("noise")
    seen = bench("crowd", "--repository", str(work.path), "--clones", "12", "--rounds", "1", "--through", "3")
    assert seen["failed"] == 0
    (started,) = seen["upload_packs"]
    assert 1 < started <= 2 * 3 + 1, "one or two on each node, and one for who does not read"
    assert seen["push_ms"]["meanwhile"] > 0
    assert len(seen["cluster"]) == len(seen["http_backend"]) == 1


def test_every_attempt_counts_for_the_availability() -> None:
    seen = bench("availability", "--pushes", "20", "--case", "dead coordinator")
    case = seen["cases"]["dead coordinator"]
    assert case["attempts"] >= 20
    assert case["attempts"] - case["acknowledged"] == len(case["others"])
    assert case["acknowledged"] > 10
    assert case["lost"] == 0


def test_no_fault_of_the_broker_refuses_a_push() -> None:
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    image = ("--image", source.image) if source.image else ()
    faults = ("kill", "freeze", "alarm") if source.kind == "local" else ("kill",)
    seen = bench("broker_faults", "--rounds", "1", "--faults", *faults, "--broker", source.kind, *image)
    for fault in faults:
        assert seen[fault]["during_fault"] > 0
        assert (seen[fault]["refused"], seen[fault]["lost"]) == (0, 0)


def test_every_row_of_the_real_work_is_measured_for_every_server(tmp_path: Path) -> None:
    work = Work.init(tmp_path / "work")
    for _ in range(10):
        work.commit()
    small = ("--pushes", "2", "--rounds", "1", "--fleet", "2", "--broker", "direct", "--servers", "password", "in-turn")
    seen = bench("real", "--repository", str(work.path), *small)
    fleet = seen["rows"].pop("fleet of 2")
    assert (len(seen["rows"]), set(fleet)) == (8, {"http-backend", "in-turn"})
    for row in seen["rows"].values():
        assert set(row) == {"http-backend", "password", "in-turn"}
        assert all(cell["seconds"] and cell["client_cpu_s"] > 0 for cell in row.values())
    assert seen["fleets"]["2"]["in-turn"]["refused"] == 0

"""Runs benchmarks of ``bench/`` at a small size, and checks the results that must hold at any
speed.

No timing is checked here; the published figures come from full runs.
"""

import json
import subprocess
import sys
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Any

import pytest

from tests import ROOT
from tests.support.cluster.harness import Work
from tests.support.cluster.sources import sources
from tests.support.cluster.wall_clock import compiler

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]


def bench(name: str, *arguments: str) -> dict[str, Any]:
    command = [sys.executable, "-m", f"bench.{name}", *arguments, "--json"]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=400, check=False
    )
    assert done.returncode == 0, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    assert found["cores"]
    return found


def bench_real(work: Work, *arguments: str) -> dict[str, Any]:
    """Does not wait for an idle machine, because other tests keep it busy."""
    return bench("real", "--repository", str(work.path), "--settle", "1", *arguments)


def test_every_interrupted_push_in_the_benchmark_gets_a_final_outcome() -> None:
    seen = bench("in_doubt", "--kills", "3")
    assert seen["kills"] >= 3
    for way in ("before-decision", "before-commit-sent"):
        assert seen["by_way"][way]["count"] == 1
    assert seen["outcomes"]["committed"] >= 2, "a quorum held both: they are finished, never undone"
    assert set(seen["outcomes"]) <= {"committed", "aborted", "never committed"}


def test_every_parallel_request_for_a_token_in_the_benchmark_succeeds() -> None:
    seen = bench("parts", "--sizes", "150", "--rounds", "2", "--parallel", "120", "--bursts", "1")
    assert seen["statuses"] == {"201": 120}


def test_availability_benchmark_counts_every_attempt() -> None:
    seen = bench("availability", "--pushes", "20", "--case", "dead coordinator")
    case = seen["cases"]["dead coordinator"]
    assert case["attempts"] >= 20
    assert case["attempts"] - case["acknowledged"] == len(case["others"])
    assert case["acknowledged"] > 10
    assert case["lost"] == 0


def test_no_command_fails_in_the_benchmark_with_slow_disks() -> None:
    if compiler() is None:
        pytest.skip("needs a C compiler")
    commands = bench("busy", "disk-300ms", "--broker", "direct")["cases"]["disk-300ms"]["commands"]
    assert {kind: (each["count"], each["failed"]) for kind, each in commands.items()} == {
        "push": (24, 0),
        "read": (24, 0),
    }


def test_broker_faults_benchmark_has_no_refused_or_lost_pushes() -> None:
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    image = ("--image", source.image) if source.image else ()
    faults = ("kill", "freeze", "alarm") if source.kind == "local" else ("kill",)
    seen = bench(
        "broker_faults", "--rounds", "1", "--faults", *faults, "--broker", source.kind, *image
    )
    for fault in faults:
        assert seen[fault]["during_fault"] > 0
        assert seen[fault]["refused"] == 0
        assert seen[fault]["lost"] == 0


def test_real_repository_benchmark_measures_every_operation_on_every_server(tmp_path: Path) -> None:
    work = Work.init(tmp_path / "work")
    for _ in range(12):
        work.commit()
    small = (
        "--pushes",
        "2",
        "--rounds",
        "1",
        "--fleet",
        "2",
        "--broker",
        "direct",
        "--servers",
        "password",
        "in-turn",
    )
    seen = bench_real(work, *small)
    fleet = seen["rows"].pop("fleet of 2")
    assert len(seen["rows"]) == 11
    assert set(fleet) == {"http-backend", "in-turn"}
    for row in seen["rows"].values():
        assert set(row) == {"http-backend", "password", "in-turn"}
        assert all(cell["seconds"] and cell["client_cpu_s"] > 0 for cell in row.values())
    assert seen["fleets"]["2"]["in-turn"]["refused"] == 0


def test_real_repository_benchmark_compares_each_column_with_the_same_column_of_another_checkout(
    tmp_path: Path,
) -> None:
    work = Work.init(tmp_path / "work")
    for _ in range(7):
        work.commit()
    small = (
        "--only",
        "shallow",
        "--rounds",
        "6",
        "--broker",
        "direct",
        "--servers",
        "one-node",
        "in-turn",
    )
    seen = bench_real(work, "--before", str(ROOT), *small)
    row = seen["rows"]["clone --depth 1"]
    changes = seen["changes"]["clone --depth 1"]
    for column in ("one-node", "in-turn"):
        ratios = list(
            map(truediv, row[column]["seconds"], row[f"before:{column}"]["seconds"], strict=True)
        )
        change = changes[f"before:{column}"]
        assert change["ratio"] == median(ratios)
        assert (
            min(ratios)
            <= change["interval"][0]
            < change["ratio"]
            < change["interval"][1]
            <= max(ratios)
        )
    assert seen["changes"]["first push"]["before:in-turn"]["interval"] is None


def test_real_repository_benchmark_counts_syncs_and_measures_the_transports_of_production(
    tmp_path: Path,
) -> None:
    if compiler() is None:
        pytest.skip("needs a C compiler")
    work = Work.init(tmp_path / "work")
    for _ in range(6):
        work.commit()
    small = (
        "--pushes",
        "1",
        "--rounds",
        "1",
        "--owners",
        "2",
        "--tags",
        "20",
        "--large-mib",
        "1",
        "--linger",
        "1",
    )
    parts = ("--only", "lone", "own", "tags", "large", "--broker", "direct", "--servers", "in-turn")
    seen = bench_real(work, *parts, *small)
    wanted = {
        "2 pushers, a repository each",
        "fetch after a push, TLS, 20 tags",
        "upload of 1 MiB, TLS",
    }
    assert wanted < set(seen["rows"])
    assert all(set(row) == {"http-backend", "in-turn"} for row in seen["rows"].values())
    assert seen["costs"]["syncs of a single push"]["in-turn"] >= 2, "a quorum syncs every push"

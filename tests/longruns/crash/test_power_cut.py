"""Tests power cuts on a real ext4, and shows that the test fails when fsync is disabled."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.longruns.crash import ext4

ROOT = Path(__file__).parents[3]
LIBRARY = "libeatmydata.so"
pytestmark = [
    pytest.mark.skipif(bool(ext4.why_not()), reason=f"no ext4 of its own: {ext4.why_not()}"),
    pytest.mark.timeout(600),
    # One test counts all loop devices, so the tests must not overlap.
    pytest.mark.xdist_group("power cuts"),
]


def cuts(number: int, seed: int, **environment: str) -> tuple[int, dict[str, Any]]:
    command = [
        sys.executable,
        "-m",
        "tests.longruns.crash.powercut",
        "--cuts",
        str(number),
        "--seed",
        str(seed),
        "--json",
    ]
    done = subprocess.run(
        command,
        cwd=ROOT,
        capture_output=True,
        text=True,
        env={**os.environ, **environment},
        check=False,
    )
    assert done.returncode in (0, 1), done.stderr
    report: dict[str, Any] = json.loads(done.stdout)
    sys.stdout.write(f"{report}\n")
    return done.returncode, report


def loop_devices() -> list[str]:
    said = subprocess.run(
        ["losetup", "-n", "-l", "-O", "BACK-FILE"], capture_output=True, text=True, check=True
    )
    return [line for line in said.stdout.splitlines() if "gitquorum-power-" in line]


@pytest.mark.slow
@pytest.mark.long
def test_no_acknowledged_write_is_lost_in_fifty_power_cuts() -> None:
    code, report = cuts(50, 2)
    assert not report["wrong"], "\n".join(report["wrong"])
    assert code == 0
    assert report["cuts"] == 50
    assert sum(report["acknowledged"].values()) >= 50
    assert report["busy_cuts"] >= 25, "cuts must come while something is under way"
    assert {"create", "small push", "large push"} <= set(report["acknowledged"])
    assert {"small file", "small file at the highest level"} <= set(report["acknowledged"])


@pytest.fixture
def without_fsync() -> str:
    """Returns the name of libeatmydata, installing it if that is permitted."""
    script = (
        f". {ROOT / 'tools' / 'lib.sh'}; "
        f"ldconfig -p | grep -q {LIBRARY} || apt_install libeatmydata1"
    )
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"libeatmydata is not there: {done.stderr.strip()}")
    return LIBRARY


@pytest.mark.long
def test_power_cuts_lose_acknowledged_pushes_when_fsync_is_disabled(without_fsync: str) -> None:
    code, report = cuts(12, 3, LD_PRELOAD=without_fsync)
    assert code == 1
    assert any(
        "was acknowledged and is lost" in line or "does not start" in line
        for line in report["wrong"]
    ), report["wrong"]
    assert not loop_devices(), "a run that fails leaves no loop device behind"

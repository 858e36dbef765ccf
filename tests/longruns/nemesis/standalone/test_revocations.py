"""Tests revoked tokens under faults.
``python -m tests.longruns.nemesis.standalone.revocations`` revokes a thousand tokens."""

import json
import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.long
def test_a_revoked_token_stops_working_for_pushes_within_ten_seconds() -> None:
    command = [
        sys.executable,
        "-m",
        "tests.longruns.nemesis.standalone.revocations",
        "--count",
        "40",
        "--json",
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=220)
    assert done.returncode == 0, done.stdout + done.stderr
    result = json.loads(done.stdout)
    assert result["revoked"] == 40
    assert result["faults"]
    assert not result["violations"]

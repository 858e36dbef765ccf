"""A short run of ``unknowns.py``, in which a node reports an unknown outcome and then loses its
disk."""

import json
import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.long
def test_every_unknown_outcome_is_resolved_correctly_after_a_disk_loss() -> None:
    command = [
        sys.executable,
        "-m",
        "tests.longruns.nemesis.standalone.unknowns",
        "--count",
        "3",
        "--together",
        "2",
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=280)
    assert done.returncode == 0, done.stdout + done.stderr
    result = json.loads(done.stdout)
    assert result["not known"] == 0
    assert result["violations"] == []
    assert result["not known by its id alone"], "no record was lost"

"""Tests webhooks under faults.
``python -m tests.longruns.nemesis.standalone.hooks`` runs a thousand pushes."""

import json
import subprocess
import sys

import pytest


@pytest.mark.long
@pytest.mark.slow
def test_webhooks_report_every_ref_and_leak_no_secret_repository_despite_faults() -> None:
    small = [
        "--pushes",
        "60",
        "--repositories",
        "6",
        "--kills",
        "1",
        "--away",
        "2",
        "--within",
        "60",
        "--json",
    ]
    command = [sys.executable, "-m", "tests.longruns.nemesis.standalone.hooks", *small]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=280)
    assert done.returncode == 0, done.stdout + done.stderr
    result = json.loads(done.stdout)
    assert result["pushes"]["acknowledged"] == 60
    assert result["violations"] == []
    assert result["repositories_behind_at_return"]

"""Runs the property test for about 200 steps. ``make test-stateful`` runs it for longer, with other seeds."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.timeout(1200)
def test_the_cluster_keeps_what_users_were_told_is_stored():
    """The run needs a process of its own: it replaces the clock and the sockets, and fixes the order of sets."""
    command, root = [sys.executable, "-m", "tests.stateful"], Path(__file__).parents[2]
    run = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    sys.stdout.write(run.stdout)
    assert run.returncode == 0, run.stderr

"""Runs the property test for about 250 steps, and checks that it fails without each bug fix. ``make test-stateful`` runs it
for longer, with other seeds.

A run needs a process of its own: it replaces the clock and the sockets, and fixes the order of sets.
"""

import subprocess
import sys

import pytest

from tests import ROOT
from tests.stateful.rights.fixes import FIXES

pytestmark = pytest.mark.slow


def run(*arguments):
    command = [sys.executable, "-m", "tests.stateful", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    sys.stdout.write(done.stdout)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.timeout(1200)
def test_the_cluster_keeps_what_users_were_told_is_stored_and_allows_what_the_manual_allows():
    run()


@pytest.mark.long
def test_the_same_steps_give_the_same_trace():
    steps = "change_logins_at_once:1", *(f"two_at_once:{seed}" for seed in range(10)), "restore_one:1"
    assert run("--replay", *steps) == run("--replay", *steps)


@pytest.mark.long
@pytest.mark.parametrize("fix", FIXES)
def test_a_step_fails_when_a_bug_fix_is_removed(fix):
    run("--without", fix)

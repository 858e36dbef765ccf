"""Runs the property test with every rule once, and checks that it fails without each bug fix.
``make test-stateful`` runs it for longer, until every rule and situation has occurred.

A run needs a process of its own: it replaces the clock and the sockets, and fixes the order of
sets.
"""

import re
import subprocess
import sys

import pytest

from tests import ROOT
from tests.stateful.fixes import FIXES

pytestmark = pytest.mark.slow


def run(*arguments):
    command = [sys.executable, "-m", "tests.stateful", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    sys.stdout.write(done.stdout)
    assert done.returncode == 0, done.stderr
    return done.stdout


# Groups start first, so the run does not end by waiting for this test.
@pytest.mark.xdist_group("models")
@pytest.mark.timeout(1200)
def test_the_cluster_keeps_what_users_were_told_is_stored_and_allows_what_the_manual_allows():
    counts = dict(map(reversed, re.findall(r"^ +(\d+) ([a-z_]+)$", run("--quick"), re.MULTILINE)))
    idle = [rule for rule, count in counts.items() if count == "0"]
    assert len(idle) < len(counts) / 4, f"too many rules had nothing to work on: {idle}"


@pytest.mark.long
def test_the_same_steps_give_the_same_trace():
    steps = (
        "change_logins_at_once:1",
        *(f"two_at_once:{seed}" for seed in range(10)),
        "restore_one:1",
    )
    assert run("--replay", *steps) == run("--replay", *steps)


@pytest.mark.long
def test_a_push_mirror_outlasts_faults_and_the_loss_of_the_cluster():
    steps = (
        "add_mirror:1",
        "stop_node:1",
        "overwrite_at_the_target:1",
        "skew_clock:1",
        "resume_mirror:1",
        "back_up:1",
        "remove_mirror:1",
        "restore:1",
        "replace_a_mirrors_token:1",
        "retry_a_refused_ref:1",
        "lose_all_disks:1",
        "resume_mirror:2",
        "undelete:1",
        "write_to_a_mirrored_repository:2",
    )
    trace = run("--replay", *steps)
    _, _, after_loss = trace.partition("--- resume_mirror:2")
    assert "/resume  -> 200" in after_loss
    assert "/overwrite " in trace


@pytest.mark.long
@pytest.mark.parametrize("fix", FIXES)
def test_a_step_fails_when_a_bug_fix_is_removed(fix):
    run("--without", fix)

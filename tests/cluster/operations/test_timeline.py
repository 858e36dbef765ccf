"""Runs the transcripts of "A push is slow" in docs/run/troubleshooting.md, after causing the
problems described there."""

import re
import sys
from contextlib import closing

import pytest

from tests import ROOT
from tests.longruns.slow_pushes import TROUBLES
from tests.support.cluster.harness import Work, git_environment
from tests.support.cluster.lab import lab
from tests.support.transcript import Comparer, Shell, steps

pytestmark = pytest.mark.cluster

PAGE = (
    (ROOT / "docs/run/troubleshooting.md")
    .read_text()
    .partition("### A push is slow")[2]
    .partition("\n#")[0]
)
TRIES = 8
"""The maximum number of attempts.
On a busy machine, ``tx show`` may correctly report a different node as the slowest."""


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
def test_tx_show_identifies_a_slow_disk_a_slow_link_and_a_full_disk(work: Work) -> None:
    blocks = re.findall(r"```console\n.*?```", PAGE, re.DOTALL)
    with lab() as cluster, closing(Shell(work.path, git_environment(LC_ALL="C.UTF-8"))) as shell:
        shell.run(
            f'gitquorum() {{ {sys.executable} -P -m node -C {cluster.home.folder} "$@"; }}', 10
        )
        work.git(
            "remote",
            "add",
            "origin",
            f"{cluster.node(1).url}/{cluster.create('alice/project')}.git",
        )
        for block, (trouble, _) in zip(blocks, TROUBLES.values(), strict=True):
            with trouble(cluster):
                failures = []
                while len(failures) < TRIES:
                    failure = typed(shell, block)
                    if not failure:
                        break
                    failures.append(failure)
                assert len(failures) < TRIES, failures[-1]


def typed(shell: Shell, block: str) -> str:
    """Runs a transcript and returns any differences from the expected output.
    Ignores the version, which varies."""
    comparer = Comparer()
    try:
        for step in steps(re.sub(r"version \d+ committed", "version … committed", block)):
            comparer.check(step, shell.run(comparer.command(step), 60))
    except AssertionError as difference:
        return str(difference)
    return ""

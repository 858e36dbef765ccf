"""Runs the transcript in docs/run/regions.md verbatim, except that the cluster gets free ports."""

import os
import sys
from pathlib import Path

import pytest

from node.cli.command.output import Output
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import FOLDER, Home
from node.cli.deploy.local.rabbitmq import server_script
from tests import ROOT
from tests.support.cluster.harness import UP_TIMEOUT_S, free_port_range
from tests.support.transcript import GITCONFIG, Comparer, Shell, steps

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

NODES = 5


@pytest.mark.long
def test_the_regions_tutorial_prints_the_documented_output(tmp_path):
    base_port = free_port_range(NODES)
    found = steps((ROOT / "docs/run/regions.md").read_text())
    assert "gitquorum up --regions us,eu --delay 80ms" in [step.command for step in found]
    (tmp_path / ".gitconfig").write_text(GITCONFIG)
    environment = {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "LC_ALL": "C.UTF-8",
        "HOME": str(tmp_path),
        "TMPDIR": str(tmp_path),
        "LOGNAME": "ada",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GITQUORUM_BROKER": "local" if server_script() else "direct",
    }
    comparer = Comparer({str(3001 + number): str(base_port + number) for number in range(NODES)})
    shell = Shell(tmp_path, environment)
    try:
        for step in found:
            command = comparer.command(step).replace(
                "gitquorum up ", f"gitquorum up --base-port {base_port} "
            )
            comparer.check(step, shell.run(command, UP_TIMEOUT_S))
    finally:
        shell.close()
        for folder in tmp_path.glob(f"*/{FOLDER}"):
            down(Home(folder), Output(as_json=True))

"""Tests the logs and environment of node processes.
Also checks that unrelated processes are never signalled."""

import json
import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.local.sockets import wait_for


@pytest.fixture
def node(tmp_path: Path) -> ClusterNode:
    place = ClusterNode("node-1", 3001, tmp_path)
    place.config.write_text("")
    return place


def remember(node: ClusterNode, pid: int, created_at: float) -> None:
    node.process.write_text(json.dumps({"pid": pid, "created_at": created_at}))


def test_a_reused_pid_is_not_mistaken_for_the_node(node: ClusterNode) -> None:
    """The test process poses as the node.
    The pid and start time match, but the command line does not name the config file."""
    remember(node, os.getpid(), psutil.Process().create_time())
    assert processes.running(node) is None
    assert processes.kill(node) is None
    assert processes.stop([node], 0.1) == {"node-1": "was not running"}


def test_a_process_with_a_different_start_time_is_not_mistaken_for_the_node(
    node: ClusterNode,
) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", "import time; time.sleep(60)", str(node.config)]
    ) as other:
        try:
            right = psutil.Process(other.pid).create_time()
            remember(node, other.pid, right - 60)
            assert processes.running(node) is None
            remember(node, other.pid, right)
            assert wait_for(lambda: str(node.config) in psutil.Process(other.pid).cmdline(), 5)
            found = processes.running(node)
            assert found is not None
            assert found.pid == other.pid
        finally:
            other.kill()


@pytest.mark.parametrize("text", ["", "{", "[]", '{"pid": "x"}', '{"pid": 1}'])
def test_a_node_with_a_damaged_process_file_counts_as_not_running(
    node: ClusterNode, text: str
) -> None:
    node.process.write_text(text)
    assert processes.running(node) is None


def test_a_zombie_process_counts_as_not_running(node: ClusterNode) -> None:
    child = processes.start(node, [sys.executable, "-c", "pass", str(node.config)])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert processes.running(node) is None
    assert processes.wait_gone([child], 0) == []


def test_a_node_inherits_the_environment_except_for_node_specific_settings() -> None:
    environ = {
        "PATH": "/bin",
        "GITQUORUM_PORT": "1",
        "GITQUORUM_DATA_DIR": "/x",
        "GITQUORUM_PREPARE_TIMEOUT_S": "5",
    }
    assert processes.node_environment(environ) == {
        "PATH": "/bin",
        "GITQUORUM_PREPARE_TIMEOUT_S": "5",
    }


def test_a_node_runs_as_a_detached_process_with_a_log_file(node: ClusterNode) -> None:
    script = (
        "import os, sys; print('session', os.getsid(0) == os.getpid()); print('cwd', os.getcwd()); "
        "sys.stdin.read()"
    )
    child = processes.start(node, [sys.executable, "-c", script, str(node.config)])
    os.waitid(os.P_PID, child.pid, os.WEXITED)
    assert processes.last_lines(node.log) == ["session True", f"cwd {node.folder}"]

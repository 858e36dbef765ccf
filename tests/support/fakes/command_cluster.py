"""A cluster of fake nodes for CLI tests. It uses real processes and real ports, but no broker."""

import io
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from node.cli.command.output import Output
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode, Home
from tests.support.cluster.harness import free_port_range

FAKE = Path(__file__).with_name("node_process.py")


class Recorder(Output):
    """Records progress messages and warnings."""

    def __init__(self, as_json: bool = False) -> None:
        super().__init__(as_json)
        self.said: list[str] = []
        self._err.file = io.StringIO()

    def progress(self, line: str) -> None:
        self.said.append(line)

    def warning(self, line: str) -> None:
        self.said.append(line)


def fake_command(node: ClusterNode) -> list[str]:
    return [sys.executable, str(FAKE), "serve", "--config", str(node.config)]


def base_port(count: int = 3) -> int:
    """Returns the first of ``count`` adjacent free ports, below the kernel's ephemeral range."""
    return free_port_range(count)


def fake_home(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    """Yields the folder of a cluster of fake nodes.
    Kills all of the cluster's processes afterwards."""
    monkeypatch.setattr(processes, "node_command", fake_command)
    home = Home(folder / "state")
    yield home
    if home.exists:
        with ExitStack() as stack:
            for node in home.load().nodes:
                stack.callback(processes.kill, node)

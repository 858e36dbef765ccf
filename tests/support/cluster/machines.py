"""Runs nodes as if each had a machine of its own."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from node.cli.client.rest import NodeSilent, get
from node.cli.deploy.machines import init_machines
from tests.support.fakes.command_cluster import Recorder, base_port


class Machines:
    """Node processes with separate folders, numbered from 0."""

    def __init__(self, folder: Path, access: str = "open", count: int = 3) -> None:
        self._access = access
        start = base_port()
        ports = range(start, start + 3)
        self.urls = [f"https://localhost:{port}" for port in ports]
        self.folders = [
            folder / name
            for name in init_machines(folder, self.urls[:count], "machines", Recorder())["made"]
        ]
        shutil.copy(self.folders[0] / "ca.pem", folder / "cert.pem")
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, number: int, **settings: str) -> None:
        folder = self.folders[number]
        command = [
            sys.executable,
            "-P",
            "-m",
            "node",
            "serve",
            "--config",
            str(folder / "node.toml"),
        ]
        with open(folder / "log", "ab") as log:
            environment = {
                **os.environ,
                "GITQUORUM_ACCESS": self._access,
                "GITQUORUM_HOST": "127.0.0.1",
                **settings,
            }
            # Linux divides the cores among sessions, and each node of a local cluster has its own.
            self._processes[number] = subprocess.Popen(
                command, stdout=log, stderr=log, cwd=folder, env=environment, start_new_session=True
            )

    def stop(self, number: int) -> None:
        process = self._processes.pop(number)
        process.terminate()
        process.wait(30)

    def ready(self) -> bool:
        with suppress(NodeSilent):
            return all(
                get(self.urls[number], "/readyz?role=write").ok for number in self._processes
            )
        return False

    def kill(self) -> None:
        """Does not wait for load balancers to notice, as ``close`` does."""
        for process in self._processes.values():
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(30)

    def close(self) -> None:
        for number in list(self._processes):
            self.stop(number)

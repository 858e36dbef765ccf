"""Three nodes at home and two in Europe, with accounts. Leaving the context ends every process."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from unittest.mock import patch

from bench.lab import Lab
from node.command.client import acting_with, request
from node.command.credential_store import CredentialStore
from node.command.local import git_credentials, link, processes
from node.command.local.down import down
from node.command.local.home import Home, NodePlace
from node.command.local.init import init
from node.command.local.up import UpOptions, up
from node.command.output import Output
from tests.cluster.harness import PATIENCE_S, Ran, free_port_range, run, tail, wait
from tests.nemesis.field import WALL_CLOCK, compiler

HOME, FAR = "us", "eu"
REGIONS = {HOME: 3, FAR: 2}


class Deployment(Lab):
    """``headers`` have the token of an admin, which outlasts a jump of the clocks. An operator's password does not."""

    def __init__(self, home: Home) -> None:
        super().__init__(home, home.load())
        self.folder = home.folder.parent
        self.at_home = [node for node in self.nodes if node.region == HOME]
        self.far = [node for node in self.nodes if node.region == FAR]
        self.headers = {"Authorization": f"Bearer {git_credentials.secrets(home)[0]}"}
        self._numbers = count(1)

    def cli(self, *arguments: str, ok: bool = True, timeout_s: float = 300.0) -> Ran:
        command = [sys.executable, "-P", "-m", "node", "-C", str(self.home.folder), *arguments]
        return run(command, processes.node_environment(os.environ), self.folder, timeout_s, ok)

    def repository(self, label: str) -> str:
        return self.create(f"acme/{label}-{next(self._numbers)}")

    def outpost(self, label: str, writes: str, policy: str = "keep-both") -> str:
        """A new repository with an outpost in Europe."""
        name = self.repository(label)
        self.cli("repo", "edit", name, "--outpost", FAR, "--writes", writes, "--policy", policy)
        return name

    def read_replica(self, name: str) -> NodePlace:
        """The node in Europe that has a copy on its disk."""
        folder = f"{request(self.at_home[0].url, 'GET', f'/repos/{name}/voters').body['id']}.git"

        def found() -> NodePlace | None:
            return next((node for node in self.far if (node.data / folder).is_dir()), None)

        return wait(found, PATIENCE_S, f"{name} has a read replica")

    def set_cut(self, cut: bool) -> None:
        link.set_cut(self.home, link.Selection(), Output(as_json=True), cut=cut)

    @contextmanager
    def cut(self) -> Iterator[None]:
        self.set_cut(True)
        try:
            yield
        finally:
            self.set_cut(False)

    def set_clock(self, node: NodePlace, offset_s: int) -> None:
        """Needs ``clocks``. The process has this file mapped."""
        with (node.folder / "clock").open("r+b") as file:
            file.write(offset_s.to_bytes(8, sys.byteorder, signed=True))

    def internal_errors(self) -> list[str]:
        lines = (line for node in self.nodes for line in node.log.read_text(errors="replace").splitlines())
        return [line[:2000] for line in lines if "Traceback" in line][:5]


@contextmanager
def deployment(
    broker: str = "direct", delay: str = "80ms", bandwidth: str = "100Mbit", *, clocks: bool = False
) -> Iterator[Deployment]:
    """``clocks``: each node has a wall clock of its own, which needs a C compiler."""
    with tempfile.TemporaryDirectory(prefix="gitquorum-regions-") as folder:
        home, output, nodes = Home(Path(folder) / "cluster"), Output(as_json=True), sum(REGIONS.values())
        cluster = init(home, nodes=nodes, base_port=free_port_range(nodes), regions=REGIONS)
        try:
            with acting_with(CredentialStore(home)):
                with patch.dict(os.environ, _own_clocks(Path(folder), cluster.nodes) if clocks else {}):
                    up(home, UpOptions(broker=broker, admin="ada", delay=delay, bandwidth=bandwidth), output)
                made = Deployment(home)
                made.wait_well()
                yield made
        except Exception:
            sys.stderr.writelines(f"---- {node.id} ----\n{tail(node.log, 15)}\n" for node in cluster.nodes)
            raise
        finally:
            down(home, output)


def _own_clocks(folder: Path, nodes: tuple[NodePlace, ...]) -> Mapping[str, str]:
    library = folder / "wall_clock.so"
    subprocess.run([compiler() or "cc", "-O2", "-shared", "-fPIC", "-o", str(library), str(WALL_CLOCK)], check=True)
    for node in nodes:
        (node.folder / "clock").write_bytes(bytes(8))
    return {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": "clock"}  # a node runs in its own folder

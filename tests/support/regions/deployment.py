"""Runs a test cluster with user accounts, three home nodes and two nodes in Europe.
Leaving the context stops all processes."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from unittest.mock import patch

from node.cli.client.rest import acting_with, get, request
from node.cli.command.local import link
from node.cli.command.local.up import UpOptions, up
from node.cli.command.output import Output
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import git_credentials, processes
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.local.init import init
from tests.support.cluster.harness import PATIENCE_S, UP_TIMEOUT_S, Ran, free_port_range, run
from tests.support.cluster.lab import Lab
from tests.support.cluster.wall_clock import WALL_CLOCK, compiler
from tests.support.waiting import wait

HOME = "us"
FAR = "eu"
REGIONS = {HOME: 3, FAR: 2}


class Deployment(Lab):
    """A two-region cluster. ``headers`` contains an admin token, because a clock jump would
    invalidate an operator password."""

    def __init__(self, home: Home, environment: Mapping[str, str]) -> None:
        super().__init__(home, home.load())
        self._environment = environment
        self.folder = home.folder.parent
        self.at_home = [node for node in self.nodes if node.region == HOME]
        self.far = [node for node in self.nodes if node.region == FAR]
        self.headers = {"Authorization": f"Bearer {git_credentials.secrets(home)[0]}"}
        self.keep = False
        """Whether to keep the cluster's folder afterwards.
        The folder is always kept after an exception."""
        self._numbers = count(1)

    def cli(self, *arguments: str, ok: bool = True) -> Ran:
        return cli(self.home, *arguments, ok=ok)

    def start_all(self) -> None:
        with patch.dict(os.environ, self._environment), acting_with(CredentialStore(self.home)):
            up(self.home, UpOptions(), Output(as_json=True))

    def repository(self, label: str) -> str:
        return self.create(f"acme/{label}-{next(self._numbers)}")

    def outpost(self, label: str, writes: str, policy: str = "keep-both") -> str:
        """Creates a repository with an outpost in Europe."""
        name = self.repository(label)
        url = self.at_home[0].url
        path = f"/repos/{name}/outposts"
        answer = request(url, "PUT", f"{path}/{FAR}", body={"writes": writes, "policy": policy})
        assert answer.ok, answer

        def active() -> bool:
            return all(
                [each["state"] for each in get(node.url, path).body.get("outposts", ())]
                == ["active"]
                for node in self.far
            )

        wait(active, PATIENCE_S, f"the outpost of {name} is active", 0.2)
        return name

    def read_replica(self, name: str) -> ClusterNode:
        """Returns the node in Europe that stores a copy of the repository."""
        folder = f"{request(self.at_home[0].url, 'GET', f'/repos/{name}/voters').body['id']}.git"

        def found() -> ClusterNode | None:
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

    def set_clock(self, node: ClusterNode, offset_s: int) -> None:
        """Shifts the node's wall clock by writing to a memory-mapped file.
        Requires ``clocks=True``."""
        with (node.folder / "clock").open("r+b") as file:
            file.write(offset_s.to_bytes(8, sys.byteorder, signed=True))

    def internal_errors(self) -> list[str]:
        lines = (
            line
            for node in self.nodes
            for line in node.log.read_text(errors="replace").splitlines()
        )
        return [line[:2000] for line in lines if "Traceback" in line][:5]


@contextmanager
def deployment(
    broker: str = "direct", delay: str = "80ms", bandwidth: str = "100Mbit", *, clocks: bool = False
) -> Iterator[Deployment]:
    """If ``clocks`` is set, each node gets its own wall clock, which requires a C compiler."""
    folder = Path(tempfile.mkdtemp(prefix="gitquorum-regions-"))
    home = Home(folder / "cluster")
    output = Output(as_json=True)
    nodes = sum(REGIONS.values())
    keep = True
    cluster = init(
        home, nodes=nodes, base_port=free_port_range(nodes), name="regions", regions=REGIONS
    )
    try:
        with acting_with(CredentialStore(home)):
            environment = _own_clocks(folder, cluster.nodes) if clocks else {}
            with patch.dict(os.environ, environment):
                up(
                    home,
                    UpOptions(broker=broker, admin="ada", delay=delay, bandwidth=bandwidth),
                    output,
                )
            made = Deployment(home, environment)
            made.wait_well()
            yield made
            keep = made.keep
    finally:
        down(home, output)
        if keep:
            sys.stderr.write(f"data and logs are kept in {folder}\n")
        else:
            shutil.rmtree(folder)


def cli(home: Home, *arguments: str, ok: bool = True) -> Ran:
    command = [sys.executable, "-P", "-m", "node", "-C", str(home.folder), *arguments]
    return run(
        command, processes.node_environment(os.environ), home.folder.parent, UP_TIMEOUT_S, ok
    )


def _own_clocks(folder: Path, nodes: tuple[ClusterNode, ...]) -> Mapping[str, str]:
    library = folder / "wall_clock.so"
    subprocess.run(
        [compiler() or "cc", "-O2", "-shared", "-fPIC", "-o", str(library), str(WALL_CLOCK)],
        check=True,
    )
    for node in nodes:
        (node.folder / "clock").write_bytes(bytes(8))
    # Relative to each node's own folder.
    return {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": "clock"}

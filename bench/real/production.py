"""The rows for the transports of production, on the servers of ``sites.py``.
Each case has new repositories."""

import hashlib
import os
import random
import subprocess
from collections.abc import Mapping
from functools import partial
from itertools import cycle
from pathlib import Path

from bench.real.cases import Cases, in_turn
from bench.real.history import TIMEOUT_S, History
from bench.real.meter import Meter
from bench.real.servers import Server
from bench.real.sites import LargeFile, Site
from node.cli.deploy.authority import CA
from node.cli.diagnose.selfcheck import git_environment
from tests.support.cluster.stock_git import run

TLS = "TLS"
SSHD = "sshd"
MIB = 1024 * 1024


class Production:
    def __init__(
        self, folder: Path, repository: Path, sites: Mapping[str, Site], meter: Meter
    ) -> None:
        self._folder = folder
        self._sites = sites
        self._meter = meter
        self._history = partial(History, folder, repository, authority=folder / CA)

    def small(self, transport: str, pushes: int) -> None:
        cases = self._cases(self._history(pushes), "small", transport)
        cases.first(f", {transport}")
        cases.push_and_fetch(pushes, f", {transport}")

    def tagged(self, transport: str, tags: int, pushes: int) -> None:
        """The client that fetches asks for no tags, like a CI job."""
        history = self._history(pushes)
        cases = self._cases(history, "tagged", transport, history.tagged(tags))
        cases.clone_without_tags()
        cases.push_and_fetch(pushes, f", {transport}, {tags:,} tags", "--no-tags")

    def large(self, size_mib: int, rounds: int) -> None:
        """Times curl, because git-lfs also hashes and stores the file.
        Each round has a new file."""
        curl = [
            "curl",
            "--disable",
            "--fail",
            "--silent",
            "--show-error",
            "--cacert",
            str(self._folder / CA),
        ]
        environment = git_environment(self._folder)
        for site in self._sites.values():
            site.create("large")
        for _ in range(rounds):
            file = _new_file(self._folder / "large", size_mib)
            for operation in ("upload", "download"):
                row = f"{operation} of {size_mib} MiB, {TLS}"
                for column, site in in_turn(self._sites):
                    command = [*curl, *site.transfer("large", operation, file)]
                    self._meter.time(
                        row,
                        column,
                        partial(run, command, environment, subprocess.DEVNULL, None, TIMEOUT_S),
                    )
                    self._meter.settle(row, column)

    def _cases(
        self, history: History, name: str, transport: str, source: Path | None = None
    ) -> Cases:
        servers = {}
        for column, site in self._sites.items():
            urls = site.create(f"{name}-{transport.lower()}", source)
            servers[column] = Server(cycle(urls.https if transport == TLS else urls.ssh))
        return Cases(history, servers, self._meter)


def _new_file(path: Path, size_mib: int) -> LargeFile:
    """Syncs the file, so that the kernel does not write it during a measurement."""
    block = random.randbytes(MIB)
    digest = hashlib.sha256()
    with path.open("wb") as file:
        for _ in range(size_mib):
            file.write(block)
            digest.update(block)
        file.flush()
        os.fsync(file.fileno())
    return LargeFile(path, digest.hexdigest())

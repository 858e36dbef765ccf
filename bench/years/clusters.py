"""A cluster with a long history. It is prepared once, and every run works on a copy."""

import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from node.cli.client.rest import acting_with
from node.cli.command.local.up import UpOptions, up
from node.cli.command.output import Output
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.diagnose.journals import reading
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal.inspection import newest_version
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.lab import Lab, keeping_logs
from tests.support.cluster.long_history import age

PATIENCE_S = 1800.0
OUTPUT = Output(as_json=True)


class AgedCluster:
    def __init__(self, folder: Path, changes: int) -> None:
        self._changes = changes
        self._written = folder / f"written-{changes}"
        """The cluster as ``age`` has left it."""
        self._settled = folder / f"settled-{changes}"
        """The same cluster, after the background work that it would have done over the years."""
        self.home = Home(folder / f"running-{changes}")

    @property
    def lab(self) -> Lab:
        return Lab(self.home, self.home.load())

    @property
    def last_week(self) -> datetime:
        """The start of the history's last week, however long ago it was written."""
        ended_at = datetime.fromisoformat((self.home.folder / "ended-at").read_text())
        return ended_at - timedelta(days=7)

    def prepare(self, port: int, quiet_s: float) -> None:
        """Makes the folders that an earlier run has not left."""
        self.discard()
        if not (self._written.exists() or self._settled.exists()):
            self._found(port or free_port_range(4))
            with self.operated():
                (self.home.folder / "ended-at").write_text(datetime.now(UTC).isoformat())
                age(self.lab, self._changes)
            self._keep_as(self._written)
        if not self._settled.exists():
            shutil.copytree(self._written, self.home.folder)
            with self.operated():
                self._wait_quiet(quiet_s)
            self._keep_as(self._settled)

    @contextmanager
    def operated(self) -> Iterator[None]:
        """Starts a new copy unless one is running. Requests are then made as its operator."""
        if not self.home.exists:
            shutil.copytree(self._settled, self.home.folder)
            os.sync()
        with acting_with(CredentialStore(self.home)), keeping_logs(self.lab):
            if not self.lab.alive(1):
                up(self.home, UpOptions(broker="direct"), OUTPUT, PATIENCE_S)
                self.lab.wait_well(PATIENCE_S)
            yield

    def discard(self) -> None:
        if self.home.exists:
            down(self.home, OUTPUT)
        shutil.rmtree(self.home.folder, ignore_errors=True)

    def _found(self, port: int) -> None:
        self.home.folder.mkdir(mode=0o700, parents=True)
        for node in init(self.home, base_port=port).nodes:
            node.config.write_text(re.sub(r"metrics_port = .*\n", "", node.config.read_text()))

    def _keep_as(self, folder: Path) -> None:
        down(self.home, OUTPUT)
        self.home.folder.rename(folder)

    def _wait_quiet(self, quiet_s: float) -> None:
        """Waits until the nodes have stopped archiving and collecting the old access records."""
        seen = 0
        quiet_at = float("inf")
        with reading(self.lab.node(1).data) as journal:
            while time.monotonic() < quiet_at:
                version = journal.read(newest_version, ACCESS_REPOSITORY.key)
                if version != seen:
                    seen = version
                    quiet_at = time.monotonic() + quiet_s
                time.sleep(1)

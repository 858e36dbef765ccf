"""Breaks a real cluster in four ways, and waits until each alert reaches a receiver through
Prometheus and Alertmanager.

    # The real durations: about 20 minutes, nearly all of it waiting:
    python -m tests.observability.wake
    # Every duration divided by 15, as the test runs it:
    python -m tests.observability.wake --times 15

The faults are: a node is down, there is no quorum, a disk is 90 % full, and one push in
``--one-in`` fails for a missing pre-receive hook. Then everything is repaired, and the receiver
must be told that the alerts are resolved. The disk is a small tmpfs, so this needs root.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path

from node.cli.diagnose.drill.push import ZERO, commit
from tests.observability.programs import tool
from tests.observability.watched import Watched, watched
from tests.support.cluster.harness import NODES, Cluster, free_port_range
from tests.support.waiting import wait
from tests.support.wire import push

MIB = 1024**2
DISK_BYTES = 256 * MIB
RESERVE_BYTES = 4 * MIB
HOOK = "node-1/pre-receive"
ALERTS = {"NodeDown node-3", "NoWriteQuorum", "DiskFilling node-1", "DiskRefuses node-1", "Failing"}


class AlertRun:
    """One run.
    ``lines`` lists the received alerts, each with the time elapsed since its fault began."""

    def __init__(self, cluster: Cluster, watch: Watched, times: int, one_in: int) -> None:
        self.lines: list[str] = []
        self.pushes = Counter[str]()
        self._cluster = cluster
        self._watch = watch
        self._one_in = one_in
        self._patience_s = 240 + 1200 / times  # one late scrape restarts an alert's waiting period
        self._filler = cluster.home / "node-1" / "data" / ".trash" / "filler"
        self._name = cluster.create()
        self._numbers = count(1)

    def run(self) -> None:
        filled_at = self._fill(0.9)
        self._cluster.kill(3)
        self._hear("NodeDown node-3", time.time())
        assert "NoWriteQuorum" not in self._watch.told(), "two nodes of three are a quorum"
        self._cluster.kill(2)
        self._hear("NoWriteQuorum", time.time())
        self._cluster.start(2, 3)
        self._hear("DiskFilling node-1", filled_at)
        assert not {"Failing", "DiskRefuses node-1"} & set(self._watch.told()), (
            "nothing has failed yet"
        )
        hook = self._cluster.home / HOOK
        aside = hook.rename(hook.with_suffix(".aside"))
        self._hear("Failing", time.time(), meanwhile=self._push_round)
        aside.rename(hook)
        self._hear("DiskRefuses node-1", self._fill(0.99))
        self._filler.unlink()
        wait(
            lambda: set(self._watch.told("resolved")) >= ALERTS,
            self._patience_s,
            "the end of every alert is heard",
            0.5,
        )
        self.lines.append(
            f"pushes: {dict(self.pushes)}; also heard: {sorted(set(self._watch.told()) - ALERTS)}"
        )

    def _fill(self, share: float) -> float:
        self._filler.parent.mkdir(exist_ok=True)
        with open(self._filler, "ab") as file:
            missing = shutil.disk_usage(self._filler).free - int((1 - share) * DISK_BYTES)
            os.posix_fallocate(file.fileno(), file.tell(), missing)
        return time.time()

    def _push_round(self) -> None:
        """Sends one round of pushes. The last push goes to the node that lacks its hook. The pushes
        do not use git: on a busy machine, git starts so slowly that too few pushes would fail
        within the alert rule's window."""
        for node in (*[2] * (self._one_in - 1), 1):
            branch = f"b{next(self._numbers)}"
            tip, pack = commit(ZERO, branch)
            report = push(
                self._cluster.url(node), self._name, [(ZERO, tip, f"refs/heads/{branch}")], pack
            )
            (said,) = report.refs.values()
            if said == "ok":
                self.pushes["ok"] += 1
            elif "pre-receive" in report.unpack + said:
                self.pushes["no hook"] += 1
            else:
                self.pushes["other"] += 1

    def _hear(
        self, alert: str, caused_at: float, meanwhile: Callable[[], None] = lambda: None
    ) -> None:
        summary = wait(
            lambda: meanwhile() or self._watch.told().get(alert),
            self._patience_s,
            f"{alert} is heard",
            0.4,
        )
        heard_at = next(
            each["heard_at"]
            for each in self._watch.heard
            if each["annotations"]["summary"] == summary
        )
        self.lines.append(f"{alert}: heard after {heard_at - caused_at:.0f} s: {summary}")


def wake(folder: Path, times: int, one_in: int) -> AlertRun:
    cluster = Cluster(folder, "direct", base_port=free_port_range(len(NODES)))
    cluster.cli("init", "--base-port", str(cluster.base_port))
    config = cluster.home / "node-1" / "node.toml"
    hook = cluster.home / HOOK
    hook.write_text("#!/bin/sh\n")
    hook.chmod(0o755)
    config.write_text(
        f"free_bytes_min = {RESERVE_BYTES}\npre_receive = '{hook}'\n{config.read_text()}"
    )
    with _small_disk(config.with_name("data")), closing(cluster):
        cluster.up()
        with watched(cluster, folder, times) as watch:
            night = AlertRun(cluster, watch, times, one_in)
            night.run()
    return night


@contextmanager
def _small_disk(place: Path) -> Iterator[None]:
    tool("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "gitquorum-wake", place)
    try:
        yield
    finally:
        tool("umount", "--lazy", place)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--times", type=int, default=1, choices=range(1, 16), metavar="1…15")
    parser.add_argument("--one-in", type=int, default=12)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="wake-") as temporary:
        sys.stdout.write(
            "\n".join(wake(Path(temporary), options.times, options.one_in).lines) + "\n"
        )

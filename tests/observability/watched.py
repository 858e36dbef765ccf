"""A running cluster with a real Prometheus, a real Alertmanager and a receiver, set up as
docs/run/monitoring.md says."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.observability.programs import Prometheus, alertmanager, prometheus
from tests.observability.receivers import webhook
from tests.support.cluster.harness import NODES, Cluster
from tests.support.waiting import wait


@dataclass(frozen=True)
class Watched:
    prometheus: Prometheus
    heard: list[dict[str, Any]]
    """The alerts received so far."""

    def told(self, status: str = "firing") -> dict[str, str]:
        """Returns the summary of each received alert, keyed by ``ALERT`` or ``ALERT NODE``. Alerts
        without a cluster label are skipped, because the accelerated NoWriteQuorum rule may fire
        before the first scrape."""
        alerts = [
            each for each in self.heard if each["status"] == status and "cluster" in each["labels"]
        ]
        names = [
            f"{each['labels']['alertname']} {each['labels'].get('node', '')}".strip()
            for each in alerts
        ]
        return {
            name: each["annotations"]["summary"] for name, each in zip(names, alerts, strict=True)
        }


@contextmanager
def watched(cluster: Cluster, folder: Path, times: int) -> Iterator[Watched]:
    """Starts monitoring with all durations divided by ``times``.
    Yields once Prometheus has scraped every node."""
    with webhook() as (url, heard):
        cluster.cli("init", "--observability", "--alert-to", url)
        # The next test on this cluster uses a different receiver.
        shutil.move(cluster.home / "alertmanager.yml", folder)
        with (
            alertmanager(folder, folder, times) as manager,
            prometheus(cluster.home, folder, times, manager) as server,
        ):
            wait(
                lambda: len(server.query("up == 1")) == len(NODES),
                90,
                "Prometheus scrapes every node",
                0.5,
            )
            yield Watched(server, heard)

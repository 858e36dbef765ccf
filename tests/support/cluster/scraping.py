"""Waits for the metrics of a real node."""

from collections.abc import Callable

from tests.support.cluster.harness import PATIENCE_S, Cluster
from tests.support.metrics import Figures
from tests.support.waiting import wait


def scraped(cluster: Cluster, node: int, until: Callable[[Figures], bool]) -> Figures:
    """Scrapes a node until the condition holds. Nodes cache their metrics for a second."""
    url = cluster.metrics_url(node)

    def awaited_figures():
        now = Figures.at(url)
        return now if until(now) else None

    return wait(awaited_figures, PATIENCE_S, "the metrics show it", 0.3)

"""Tests the cluster status page on three real nodes.
``-s`` prints how long each update took to appear."""

import sys
import time
from contextlib import closing

import pytest

from node.cli.deploy.credential_store import CredentialStore
from node.cli.diagnose.drill.push import ZERO, commit
from tests.longruns.private_pages import PUBLIC, cluster_with_receiver, watch
from tests.support.cluster.lab import Lab
from tests.support.cluster.visitor import Browser
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


def says(browser: Browser, node: int, *words: str) -> None:
    began_at = time.monotonic()
    wait(
        lambda: all(each in browser.get(node, "/-/cluster").words for each in words),
        60,
        str(words),
        0.1,
    )
    seen_at = time.monotonic()
    sys.stdout.write(f"node-{node} after {seen_at - began_at:.2f} s: {words}\n")


def operator(cluster: Lab) -> Browser:
    return Browser(cluster, CredentialStore(cluster.home).sign_in_code(cluster.node(1).url))


@pytest.mark.long
@pytest.mark.slow
def test_the_page_shows_cluster_activity_without_leaking_private_names() -> None:
    with cluster_with_receiver() as (cluster, receiver, sink):
        tally = watch(cluster, receiver, sink, 50, per_s=8)
        sys.stdout.write(
            f"{len(tally.committed)} pushes, {tally.answers} answers, "
            f"{tally.pairs} pairs of guesses\n"
        )
        assert tally.pairs
        assert tally.leaks == []

        browser = operator(cluster)
        says(browser, 1, "Accepting pushes.", "3 of 3 nodes are reachable")
        assert browser.get(1, "/-/cluster").words.count(" free") == 3
        with closing(cluster.client(2, PUBLIC)) as client:
            client.push("refs/heads/news", ZERO, *commit(ZERO, "news"))
        for node in (1, 2, 3):
            says(browser, node, f"{PUBLIC} news ✓ committed")
        cluster.kill(3)
        says(
            browser,
            1,
            "Accepting pushes.",
            "2 of 3 nodes are reachable",
            "node-3 ✗ unreachable for",
            "gitquorum start node-3",
        )
        cluster.kill(2)
        says(browser, 1, "Not accepting pushes", "1 of 3 nodes is reachable, 2 are needed")
        # Without a majority, access cannot be checked.
        says(Browser(cluster), 1, "Not accepting pushes", "gitquorum open")
        says(operator(cluster), 1, "node-2 ✗ unreachable for", f"{PUBLIC} news ✓ committed")

"""Tests the metrics and logs of real nodes while stock git uses the nodes."""

import json
import random
import socket
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import quote

import pytest

from tests.support.cluster.harness import NODES, PATIENCE_S, Cluster, Work
from tests.support.cluster.scraping import scraped
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


@pytest.mark.long
@pytest.mark.slow
def test_client_input_never_appears_in_metric_labels(direct: Cluster) -> None:
    """Client-chosen labels would leak names and create unbounded series (W3)."""
    chance = random.Random(1)
    before = scraped(direct, 1, lambda now: "repositories" in now)
    paths = (
        "/{}",
        "/repos/{}/{}",
        "/{}/{}.git/info/refs?service={}",
        "/{}/{}.git/git-receive-pack",
        "/replicate/{}",
        "/problems/{}",
    )
    with closing(HTTPConnection(direct.url(1).removeprefix("http://"), timeout=30)) as connection:
        for _ in range(10_000):
            word = quote(f"chosen{chance.getrandbits(40):x}{chance.choice(('', '', 'ü', ' '))}")
            method = chance.choice(("GET", "GET", "POST", "PUT", "OPTIONS", "PROPFIND"))
            headers = {
                f"X-{word}": word,
                "User-Agent": word,
                "X-Request-Id": word,
                "X-Gitquorum-Consistency": "local",
            }
            connection.request(
                method, chance.choice(paths).format(word, word, word), headers=headers
            )
            connection.getresponse().read()
    after = scraped(
        direct,
        1,
        lambda now: (
            now("requests_total", told="refused")
            >= before("requests_total", told="refused") + 10_000
        ),
    )
    assert [(each.name, each.labels) for each in after.samples] == [
        (each.name, each.labels) for each in before.samples
    ]
    assert len(after.samples) <= 800
    assert "chosen" not in after.text
    assert after("dropped_total", what="log lines") > before("dropped_total", what="log lines"), (
        "W4"
    )


@pytest.mark.long
@pytest.mark.slow
def test_an_overloaded_and_isolated_node_still_serves_metrics(direct: Cluster) -> None:
    """Metrics must stay available on a partitioned or overloaded node (W2)."""
    direct.start_with({"GITQUORUM_CONNECTIONS_MAX": "8"}, 1)
    direct.kill(2, 3)
    crowd = [socket.create_connection(("127.0.0.1", direct.base_port)) for _ in range(20)]
    try:
        now = scraped(
            direct,
            1,
            lambda now: (
                now("behind_seconds") > 0
                and not now("peer_up")
                and now("gate_refused_total", gate="connections") >= 12
            ),
        )
    finally:
        for each in crowd:
            each.close()
    assert (
        now("gate_refused_total", gate="connections")
        == now("requests_total", route="unread", told="failed")
        >= 12
    )
    assert now("peer_up") == 0
    assert now("ready", role="read") == 1
    assert now("ready", role="write") == 0


@pytest.mark.long
@pytest.mark.slow
def test_all_three_nodes_log_the_transaction_id_of_a_push(direct: Cluster, work: Work) -> None:
    direct.start_with({"GITQUORUM_LOG_LEVEL": "debug"}, *NODES)
    name = direct.create()
    direct.agree(name)  # a lagging node would catch up instead of voting
    work.commit()
    txn = work.git("push", direct.url(2, name), "main").transaction

    def lines() -> set[tuple[str, str]]:
        found = map(json.loads, direct.cli("logs", "--tx", txn, "--json").out.splitlines())
        return {(line["node"], line["event"]) for line in found}

    wanted = {
        ("node-1", "voted"),
        ("node-3", "voted"),
        ("node-2", "transaction ended"),
        ("node-2", "request"),
    }
    wait(lambda: lines() == wanted, PATIENCE_S, f"the logs have {wanted}")

"""Tests the metrics that a node reports during faults. The tests run in simulated time."""

import asyncio
from pathlib import Path

import pytest
from cryptography import x509
from structlog.testing import capture_logs

from node.cluster.housekeeping import usage
from node.protocol.messages import Commit, History, Message, Ping, Prepare, Query, Vote
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.names import RepositoryName
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.metrics import Figures
from tests.support.values.certificates import certify


def figures(cluster: InProcessCluster, node: NodeId = A) -> Figures:
    return Figures.of(cluster[node].runtime)


def growth(cluster: InProcessCluster, node: NodeId = A):
    """Returns a function that tells how much a figure has grown since this call."""
    before = figures(cluster, node)
    return lambda name, **labels: figures(cluster, node)(name, **labels) - before(name, **labels)


@simulated
async def test_a_node_is_still_healthy_after_ten_idle_minutes() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        await asyncio.sleep(600)
        for _ in range(12):  # 6 s in total, which covers a full heartbeat interval of an idle node
            await asyncio.sleep(0.5)
            now = figures(cluster)
            assert now("ready") == 2
            assert now("peer_up") == 2
            assert now("member", state="member") == 1
            assert now("broker_up") == 1
            assert now("behind_seconds") == 0
            assert now("doubt_seconds") == 0
            assert now("alarms") == 0
            assert now("disk_failed") == 0


@simulated
async def test_a_node_that_knows_nothing_yet_reports_no_zeros() -> None:
    async with InProcessCluster(access="tokens", replicas=3) as cluster:
        unknown = ("clock_skew_seconds", "under_replicated", "moves_pending", "hook_oldest_seconds")
        await asyncio.sleep(30)
        assert [name for name in unknown if name not in figures(cluster)] == []
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        await cluster[A].release().stop()
        await cluster[A].start()
        await asyncio.sleep(30)
        await cluster[A].runtime.placement.rebalancer.leave("it rejoins, and must count again")
        assert [name for name in unknown if name in figures(cluster)] == []


@simulated
async def test_scrapes_query_no_peer_and_do_not_wake_an_idle_node() -> None:
    async with InProcessCluster() as cluster:
        await asyncio.sleep(60)
        before = cluster.network.sent[A, Ping.__name__]
        for _ in range(10):
            figures(cluster)
            await asyncio.sleep(15)
        assert cluster.network.sent[A, Ping.__name__] - before <= 2 * 150 / 5


@simulated
async def test_a_partitioned_node_reports_how_old_its_data_may_be() -> None:
    """The node is not aware of any missed change, but cannot confirm that its data or access rights
    are current (W2)."""
    async with InProcessCluster(access="tokens") as cluster:
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        await asyncio.sleep(100)
        alone = figures(cluster)
        other = figures(cluster, B)
        assert 95 < alone("behind_seconds") < 102
        assert 95 < alone("access_age_seconds") < 106
        assert alone("ready", role="read") == 1
        assert alone("ready", role="write") == 0
        assert alone("peer_up") == 0
        assert not cluster[A].runtime.readiness.accepts_clients("read")
        assert other("behind_seconds") == 0
        assert other("peer_up", peer=A) == 0
        assert other("peer_up", peer=C) == 1
        cluster.network.cut = set()
        await asyncio.sleep(10)
        assert figures(cluster)("behind_seconds") == 0


@pytest.mark.long
@simulated
async def test_a_node_reports_its_lag_until_it_has_caught_up() -> None:
    async with cluster_with_repository() as cluster:
        await cluster[C].crash()
        await cluster.push(A, 1)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, History) else 0.001
        )
        await cluster[C].start()
        for waited_s in range(20, 81, 20):  # runs past the follower's 30 s timeout
            await asyncio.sleep(20)
            # It may notice while it starts.
            assert waited_s - 2 < figures(cluster, C)("behind_seconds") < waited_s + 0.1
        cluster.network.rule = lambda sender, to, message: 0.001
        await asyncio.sleep(30)
        assert figures(cluster, C)("behind_seconds") == 0


@simulated
async def test_a_node_under_sustained_load_is_not_reported_as_behind_or_in_doubt() -> None:
    async with cluster_with_repository() as cluster:
        for number in range(1, 60):
            await cluster.push(A, number, number - 1)
            if number % 4 == 3:
                now = figures(cluster, B)
                assert now("behind_seconds") == 0
                assert now("doubt_seconds") < 1
            await asyncio.sleep(0.1)


@simulated
async def test_the_age_of_a_change_in_doubt_grows_until_it_is_settled() -> None:
    def deaf(sender: NodeId, to: NodeId, message: Message) -> float | None:
        return (
            0.001
            if B not in (sender, to) or not isinstance(message, Commit | Query | History)
            else None
        )

    async with cluster_with_repository() as cluster:
        await asyncio.sleep(100)
        cluster.network.rule = deaf
        await cluster.push(A, 1)
        cluster.network.cut = {frozenset((B, A)), frozenset((B, C))}
        await asyncio.sleep(70)
        assert 69 < figures(cluster, B)("doubt_seconds") < 71
        cluster.network.rule = lambda sender, to, message: 0.001
        cluster.network.cut = set()
        await asyncio.sleep(20)
        assert figures(cluster, B)("doubt_seconds") == 0


@simulated
async def test_a_peer_still_answers_heartbeats_after_losing_its_broker() -> None:
    async with InProcessCluster() as cluster:
        cluster.network.without_broker(A)
        await asyncio.sleep(5)
        assert figures(cluster)("broker_up") == 0
        assert figures(cluster)("ready", role="write") == 0
        assert figures(cluster, B)("peer_up", peer=A) == 1


@simulated
async def test_an_alarm_is_counted_without_the_name_of_its_repository() -> None:
    """Metrics do not contain repository names by default (W3)."""
    async with cluster_with_repository() as cluster:
        (await cluster[A].replica()).alarm("a test says so", set_aside=False)
        figures(cluster)
        await asyncio.sleep(1)
        now = figures(cluster)
        assert now("alarms") == 1
        assert now("repositories") == 1
        assert NAME.owner not in now.text


@simulated
async def test_repository_sizes_are_measured_only_on_demand(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    count = 25
    monkeypatch.setattr(usage, "PAGE", 10)
    monkeypatch.setattr(usage, "PER_S", count)
    async with InProcessCluster((A,), metrics_names=True) as cluster:
        for number in range(count):
            await cluster.create(name=RepositoryName("alice", f"r{number}"))
        asked: list[str] = []

        async def size_bytes(name: str) -> int:
            asked.append(name)
            return int(name.removeprefix("alice/r"))

        cluster[A].store.reader.size_bytes = size_bytes
        await asyncio.sleep(600)
        assert not asked
        assert "repositories" not in figures(cluster), "0 would be wrong"
        await asyncio.sleep(count / usage.PER_S / 2)
        assert len(asked) < count
        await asyncio.sleep(count / usage.PER_S)
        now = figures(cluster)
        assert now("repositories") == count
        assert now("repositories_bytes") == sum(range(count))
        assert now("repository_bytes") == sum(range(count - 20, count))
        await asyncio.sleep(20)
        assert len(asked) == count, "a count that took a second is good for a hundred"


@simulated
async def test_the_scrub_reports_the_time_of_its_last_pass() -> None:
    async with cluster_with_repository(scrub_interval_s=50) as cluster:
        before = figures(cluster)("looked_timestamp_seconds")
        await asyncio.sleep(150)
        assert figures(cluster)("looked_timestamp_seconds") > before + 95


@simulated
async def test_writes_and_votes_are_counted_including_late_votes() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            0.3 if sender == C and isinstance(message, Vote) else 0.001
        )
        await asyncio.sleep(1)
        now = growth(cluster)
        at_b = growth(cluster, B)
        await cluster.push(A, 1)
        await cluster.push(A, 2, 7)
        await asyncio.sleep(5)
        assert [
            now("writes_total", outcome=kind)
            for kind in ("committed", "rejected", "aborted", "unknown")
        ] == [1, 1, 0, 0]
        assert now("asked_total", peer=C) == 1
        assert now("votes_total", peer=C, vote="yes") == 1
        assert now("votes_total") == 2
        assert now("write_seconds_count") == 2
        assert now("phase_seconds_count", phase="prepare") == 1
        assert (
            now("peer_delay_seconds_sum", peer=B)
            < 0.05
            < 0.3
            < now("peer_delay_seconds_sum", peer=C)
        )
        assert at_b("writes_total") == 0


@simulated
async def test_repeated_prepares_and_missing_replies_do_not_inflate_vote_counts() -> None:
    async with cluster_with_repository() as cluster:
        await asyncio.sleep(1)
        now = growth(cluster)
        sent = cluster.network.sent[A, Prepare.__name__]
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare) else 0.001
        )
        outcome = await cluster.push(A, 1)
        assert cluster.network.sent[A, Prepare.__name__] - sent > now("asked_total") == 2
        assert now("votes_total") == 0
        assert now("writes_total", outcome=outcome.kind.value) == 1
        assert now("write_seconds_sum") >= 1


@simulated
async def test_a_rejecting_vote_is_counted_by_the_coordinator_and_logged_by_the_voter() -> None:
    async with cluster_with_repository() as cluster:
        cluster[C].store.free_bytes = lambda: 0
        with capture_logs() as lines:
            outcome = await cluster.push(A, 1)
            await asyncio.sleep(1)
        assert figures(cluster)("votes_total", peer=C, vote="no") == 1
        voted = [
            (line["transaction"], line["vote"], line["reason"])
            for line in lines
            if line["event"] == "voted"
        ]
        assert voted == [(outcome.txn, "no", "disk full")]


@simulated
async def test_an_overloaded_node_reports_how_many_requests_run_wait_or_are_refused() -> None:
    async with cluster_with_repository(writes_max=1, writes_waiting_max=4) as cluster:
        cluster.network.rule = lambda sender, to, message: 0.2
        pushes = asyncio.gather(
            *(cluster.push(A, n, ref=RefName(f"refs/heads/{n}")) for n in range(1, 7)),
            return_exceptions=True,
        )
        await asyncio.sleep(0.1)
        now = figures(cluster)
        assert [
            now(f"gate_{what}", gate="writes")
            for what in ("running", "waiting", "limit", "refused_total")
        ] == [1, 2, 1, 3]
        await pushes
        assert figures(cluster)("gate_running") == 0


@simulated
async def test_a_failed_disk_is_reported() -> None:
    async with InProcessCluster() as cluster:
        cluster[A].journal.fail("an I/O error")
        assert figures(cluster)("disk_failed") == 1
        assert figures(cluster)("ready") == 0
        await cluster[A].crash()


@simulated
async def test_the_certificate_expiry_is_reported_only_if_tls_is_configured(tmp_path: Path) -> None:
    certificate, key = certify(tmp_path)
    async with (
        InProcessCluster((A,), tls_certificate=certificate, tls_key=key) as cluster,
        InProcessCluster((A,)) as plain,
    ):
        ends_at = x509.load_pem_x509_certificate(certificate.read_bytes()).not_valid_after_utc
        assert figures(cluster)("certificate_end_timestamp_seconds") == ends_at.timestamp()
        assert "certificate_end_timestamp_seconds" not in figures(plain)

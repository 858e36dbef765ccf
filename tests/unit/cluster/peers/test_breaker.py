"""Tests the circuit breaker, alone and in full nodes: when a peer is skipped, and when it is used
again."""

import asyncio
import statistics
from functools import partial
from types import SimpleNamespace

import pytest

from node.cluster.peers.breaker import (
    DECLINED_S,
    FAILURES_MAX,
    GOOD_MAX,
    RETRY,
    SLOW_MAX,
    SLOW_S,
    TRIALS_MAX,
    Breakers,
)
from node.cluster.peers.fencing import UNRESTORED
from node.cluster.peers.majority import HEDGE_S
from node.common.ports.errors import DiskRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Message, Ping, Pong, Prepare, Query
from node.protocol.model.ids import NodeId, RefName
from tests.support.in_process.insides import breakers, peers
from tests.support.in_process.runtime import (
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.values.lfs import upload
from tests.support.waiting import until


class Changes:
    """Node A's circuit breakers for B and C, and a record of their state changes."""

    def __init__(self, needed: int = 2, suspected: frozenset[NodeId] = frozenset()) -> None:
        self.told: list[frozenset[NodeId]] = []
        self.breakers = Breakers(
            (B, C), needed=needed, suspected=lambda: suspected, on_change=self._changed
        )

    def _changed(self) -> None:
        self.told.append(self.breakers.open)


def test_consecutive_failures_open_the_circuit_and_an_answer_resets_the_count() -> None:
    changes = Changes()
    for at in range(FAILURES_MAX - 1):
        changes.breakers.failed(B, "no answer", at, at + 0.5)
    changes.breakers.answered(B, 0.01, 4.0)
    for at in range(5, 5 + FAILURES_MAX - 1):
        changes.breakers.failed(B, "no answer", at, at + 0.5)
        changes.breakers.answered(B, 0.01, at + 0.6, ping=True)
    assert not changes.breakers.open
    changes.breakers.failed(B, "no answer within 2.0 s", 20, 21)
    assert changes.breakers.open == {B}
    assert (
        changes.breakers.reason(B)
        == "5 requests in a row failed, the last one: no answer within 2.0 s"
    )
    assert not changes.breakers.admits(B)
    assert changes.breakers.admits(C)
    assert changes.told == [{B}]


def test_a_failed_request_is_ignored_if_the_peer_answers_other_requests() -> None:
    """A healthy peer can miss a deadline, for example while it fetches missing history before a
    vote."""
    changes = Changes()
    for at in range(3 * FAILURES_MAX):
        changes.breakers.answered(B, 0.0, at + 1.0)
        changes.breakers.failed(B, "no answer", at, at + 2.0)
    assert not changes.breakers.open


def test_a_slow_peer_is_skipped_only_if_the_other_peers_can_form_a_quorum() -> None:
    alone = Changes()
    for _ in range(10):
        alone.breakers.slow(B, 1.0, 1.3)
        alone.breakers.slow(C, 1.0, 1.3)
    assert not alone.breakers.open, "everybody is slow: it may be this node"

    for changes in (Changes(needed=3), Changes(suspected=frozenset({C}))):
        changes.breakers.answered(C, 0.01, 2.0)
        for _ in range(10):
            changes.breakers.slow(B, 1.0, 2.3)
        assert not changes.breakers.open, "without it there is no quorum"

    changes = Changes()
    changes.breakers.answered(C, 0.01, 2.0)
    for _ in range(SLOW_MAX):
        assert not changes.breakers.open
        changes.breakers.slow(B, 1.0, 2.3)
    assert changes.breakers.open == {B}
    assert changes.breakers.admits(B), "it is not waited for; what is asked all the same may go"
    changes.breakers.answered(B, 0.01, 9.0)
    changes.breakers.slow(C, 8.0, 9.5)
    changes.breakers.slow(C, 8.0, 9.5)
    assert changes.breakers.open == {B}, "two of three cannot both be skipped"


def test_a_slow_peer_is_used_again_when_the_other_peer_goes_down() -> None:
    """Two of three nodes are up, so pushes must not fail while the slow peer waits out a pause of
    up to eight seconds."""
    suspected: set[NodeId] = set()
    both = Breakers(
        (B, C), needed=2, suspected=lambda: frozenset(suspected), on_change=lambda: None
    )
    both.answered(C, 0.01, 2.0)
    for _ in range(SLOW_MAX):
        both.slow(B, 1.0, 2.3)
    assert both.open == both.late == {B}
    suspected.add(C)
    assert not both.open
    suspected.clear()
    assert both.open == {B}


def test_the_circuit_closes_after_a_fast_ping_and_successful_trial_requests() -> None:
    changes = Changes()
    for _ in range(FAILURES_MAX):
        changes.breakers.failed(B, "refused", 0.0, 0.0)
    changes.breakers.answered(B, 0.01, RETRY.first_s - 0.1, ping=True)
    assert changes.breakers.open == {B}, "too early"
    changes.breakers.answered(B, SLOW_S + 0.1, RETRY.first_s + 0.1, ping=True)
    assert changes.breakers.open == {B}, "too slow"
    changes.breakers.answered(B, 0.01, RETRY.first_s + 0.2, ping=True)
    assert not changes.breakers.open
    for _ in range(TRIALS_MAX):
        assert changes.breakers.admits(B)
        changes.breakers.began(B)
    assert not changes.breakers.admits(B)
    for number in range(3 * GOOD_MAX):
        changes.breakers.answered(B, 0.01, 1.0 + number / 10, ping=True)
    assert not changes.breakers.admits(B), "a ping is no proof while the trial is not answered"
    for number in range(GOOD_MAX):
        changes.breakers.answered(B, 0.01, 2.0 + number)
    assert changes.breakers.admits(B)
    assert "node-2 closed" in repr(changes.breakers)


def test_no_peer_is_skipped_while_all_peers_are_about_equally_slow() -> None:
    changes = Changes()
    changes.breakers.answered(C, 0.5, 1.1)
    changes.breakers.answered(C, 0.0, 1.2)  # a vote, which is not timed
    for now in (1.3, 1.6, 1.9, 2.2):
        changes.breakers.slow(B, 1.0, now)
    assert not changes.breakers.open
    for now in (2.5, 2.8):
        changes.breakers.slow(B, 1.0, now)
    assert changes.breakers.open == {B}


@pytest.mark.parametrize("why", ["it was only slow", "the quorum needs it"])
def test_a_recovering_peer_gets_any_number_of_requests(why: str) -> None:
    changes = Changes(suspected=frozenset({C} if why == "the quorum needs it" else ()))
    changes.breakers.answered(C, 0.01, 0.1)
    for _ in range(FAILURES_MAX):
        if why == "it was only slow":
            changes.breakers.slow(B, 0.0, 0.6)
        else:
            changes.breakers.failed(B, "refused", 0.0, 0.6)
    changes.breakers.answered(B, 0.01, 2.0, ping=True)
    assert "node-2 half-open" in repr(changes.breakers)
    for _ in range(10 * TRIALS_MAX):
        assert changes.breakers.admits(B)
        changes.breakers.began(B)


def test_the_circuit_stays_open_twice_as_long_after_each_failed_trial_up_to_a_limit() -> None:
    changes = Changes()
    now = 0.0
    for _ in range(FAILURES_MAX):
        changes.breakers.failed(B, "refused", now, now)
    pauses = []
    for _ in range(8):
        began_at = now
        while B in changes.breakers.open:
            now += 0.1
            changes.breakers.answered(B, 0.01, now, ping=True)
        pauses.append(round(now - began_at))
        changes.breakers.failed(B, "refused", now, now + 0.1)
        now += 0.1
    assert pauses == [round(min(RETRY.first_s * 2**number, RETRY.longest_s)) for number in range(8)]
    assert changes.breakers.opened(B) == 9


def test_distant_peers_are_used_again_after_an_outage() -> None:
    """Both peers are so distant that every ping counts as slow.
    If their circuits stayed open, all writes would fail."""
    changes = Changes()
    for peer in (B, C):
        for _ in range(FAILURES_MAX):
            changes.breakers.failed(peer, "refused", 0.0, 0.0)
    assert changes.breakers.open == {B, C}
    for number in range(1, 60):
        for peer in (B, C):
            changes.breakers.answered(peer, SLOW_S + 0.1, number / 2, ping=True)
    assert len(changes.breakers.open) <= 1, "a write quorum is waited for"
    assert changes.breakers.admits(B)
    assert changes.breakers.admits(C)


def test_the_circuit_of_a_distant_peer_closes_when_the_quorum_needs_that_peer() -> None:
    gone: set[NodeId] = set()
    breakers = Breakers((B, C), needed=2, suspected=lambda: frozenset(gone), on_change=lambda: None)
    for _ in range(FAILURES_MAX):
        breakers.failed(B, "refused", 0.0, 0.0)
    assert not breakers.admits(B)
    for number in range(1, 60):
        breakers.answered(B, SLOW_S + 0.1, number / 2, ping=True)
        breakers.answered(C, 0.01, number / 2, ping=True)
    assert breakers.open == {B}
    assert breakers.admits(B), "it missed every change for ever"
    assert breakers.reason(B) == "it answers again, but slower than 0.3 s"
    gone.add(C)
    for number in range(60, 70):
        breakers.answered(B, SLOW_S + 0.1, number / 2, ping=True)
    assert not breakers.open
    assert "node-2 closed" in repr(breakers)


# ---------------------------------------------------------------- on whole nodes


async def push_for(cluster: InProcessCluster, seconds: float, numbers: list[int]) -> list[float]:
    """Pushes sequentially through A, and returns the duration of each push."""
    loop = asyncio.get_running_loop()
    took: list[float] = []
    until_at = loop.time() + seconds
    while loop.time() < until_at:
        numbers.append(len(numbers) + 1)
        began_at = loop.time()
        outcome = await cluster.push(
            A, numbers[-1], 0, ref=RefName(f"refs/heads/{numbers[-1]}"), content=b"%d" % numbers[-1]
        )
        assert outcome.kind is OutcomeKind.COMMITTED
        took.append(loop.time() - began_at)
        await asyncio.sleep(0.04)
    return took


@pytest.mark.long
@pytest.mark.parametrize("delay_s", [3.0, 0.6, None], ids=["3 s late", "0.6 s late", "frozen"])
@simulated
async def test_a_slow_or_frozen_peer_delays_only_the_first_few_pushes(
    delay_s: float | None,
) -> None:
    """A delay of 0.6 s is below the heartbeat timeout, so only the circuit breaker can detect the
    delay."""
    numbers: list[int] = []
    async with cluster_with_repository() as cluster:
        well = statistics.median(await push_for(cluster, 1.0, numbers))
        cluster.network.rule = lambda sender, to, message: delay_s if C in (sender, to) else 0.001
        took = await push_for(cluster, 5.0, numbers)
        runtime = cluster[A].runtime
        waited = [each for each in took if each > well + 0.05]
        assert waited, "the fault must have been felt"
        assert len(waited) <= 0.1 * len(took), (
            f"{len(waited)} of {len(took)} pushes waited for the slow peer"
        )
        opened = breakers(runtime).opened(C)
        assert opened
        print(  # noqa: T201
            f"delay {delay_s}: {len(took)} pushes, {len(waited)} waited up to {max(took):.3f} s; "
            f"opened {opened}"
        )
        cluster.network.rule = lambda sender, to, message: 0.001
        await until(lambda: C not in peers(runtime).suspected, timeout_s=15)
        await cluster.settle(5)
        last = await push_for(cluster, 1.0, numbers)
        assert statistics.median(last) <= well * 1.5
        assert (await cluster.push(A, 9999, content=b"last")).confirmed == 3, "it votes again"
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1


@simulated
async def test_reads_do_not_wait_for_a_slow_peer() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: 3.0 if C in (sender, to) else 0.001
        for _ in range(100):
            began_at = asyncio.get_running_loop().time()
            await cluster.main(A)
            assert asyncio.get_running_loop().time() - began_at < HEDGE_S + 0.01, (
                "asked first, or not"
            )
            await asyncio.sleep(0.05)


@simulated
async def test_a_read_asks_a_slow_peer_while_the_other_is_frozen() -> None:
    """C has recovered from being slow, but its circuit is still open.
    B has just frozen, and is not suspected yet."""
    async with cluster_with_repository(settle_s=1) as cluster:
        slow = breakers(cluster[A].runtime)
        cluster.network.rule = lambda sender, to, message: 3.0 if C in (sender, to) else 0.001
        while C not in slow.open:
            await cluster.main(A)
        cluster.network.rule = lambda sender, to, message: 30.0 if B in (sender, to) else 0.001
        began_at = asyncio.get_running_loop().time()
        await cluster.main(A)
        assert C in slow.open
        assert asyncio.get_running_loop().time() - began_at < HEDGE_S + 0.01


@pytest.mark.long
@simulated
async def test_a_peer_that_answers_only_pings_is_skipped_and_rarely_retried() -> None:
    """A skipped peer does not lower the quorum.
    If the other peer fails too, nothing is committed."""
    async with cluster_with_repository(settle_s=1) as cluster:

        def deaf(sender: NodeId, to: NodeId, message: Message) -> float | None:
            return None if C in (sender, to) and not isinstance(message, Ping | Pong) else 0.001

        cluster.network.rule = deaf
        numbers: list[int] = []
        await push_for(cluster, 5.0, numbers)
        runtime = cluster[A].runtime
        assert breakers(runtime).opened(C) >= 1
        before = len(cluster.network.log)
        took = await push_for(cluster, 8.0, numbers)
        since = cluster.network.log[before:]
        trials = sum(
            sender == A and to == C and isinstance(message, Prepare | Query)
            for sender, to, message in since
        )
        print(f"{len(took)} pushes, {trials} trials, opened {breakers(runtime).opened(C)}")  # noqa: T201
        assert len(took) > 100
        assert 0 < trials < 0.2 * len(took)
        await cluster[B].crash()
        await cluster.settle(3)
        refused = await cluster.push(A, 1)
        assert refused.kind is not OutcomeKind.COMMITTED
        assert refused.quorum == 2


@pytest.mark.parametrize("kind", ["push", "upload"])
@simulated
async def test_a_restarted_node_takes_large_writes_before_its_peers_have_noticed_it(kind) -> None:
    """The peers must download the data from C, although their circuits for it are still open."""
    async with cluster_with_repository(settle_s=1) as cluster:
        now = asyncio.get_running_loop().time()
        circuits = [breakers(cluster[node].runtime) for node in (A, B)]
        for each in circuits * FAILURES_MAX:
            each.failed(C, "connection refused", now, now)

        content = bytes(2_000_000)
        if kind == "push":
            outcome = await cluster.push(C, 1, content=content)
        else:
            outcome = await upload(cluster, C, content)
        assert outcome.kind is OutcomeKind.COMMITTED
        assert not any(each.admits(C) for each in circuits)


@simulated
async def test_a_restarted_node_takes_a_push_whose_first_prepare_is_lost() -> None:
    """The repeated prepare has no room for the pack, so the peers download it from C."""
    async with cluster_with_repository(settle_s=1) as cluster:
        lost = set[NodeId]()

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            if isinstance(message, Prepare) and to not in lost:
                lost.add(to)
                return None
            return 0.001

        cluster.network.rule = rule
        # After several restarts, the pause outlasts the wait before a prepare is repeated.
        later = asyncio.get_running_loop().time() + 7
        circuits = [breakers(cluster[node].runtime) for node in (A, B)]
        for each in circuits * FAILURES_MAX:
            each.failed(C, "connection refused", later, later)

        outcome = await cluster.push(C, 1, content=bytes(30_000))
        assert outcome.kind is OutcomeKind.COMMITTED, outcome.reason
        assert lost == {A, B}
        assert not any(each.admits(C) for each in circuits)


def test_a_slow_peer_is_waited_for_while_the_other_peer_refuses_requests() -> None:
    changes = Changes()
    changes.breakers.answered(C, 0.01, 2.0)
    for _ in range(SLOW_MAX):
        changes.breakers.slow(B, 1.0, 2.3)
    changes.breakers.declined(C, 3.0)
    changes.breakers.answered(C, 0.01, 2.0 + DECLINED_S)
    assert changes.told == [{B}, set()]
    changes.breakers.answered(C, 0.01, 3.0 + DECLINED_S)
    assert changes.told == [{B}, set(), {B}]


@simulated
async def test_a_push_waits_for_a_skipped_peer_if_the_fast_peer_refuses_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """B has rejoined, and has not restored the repository yet.
    C is slow, but its vote completes the quorum."""
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: 0.4 if C in (sender, to) else 0.001
        await until(lambda: C in peers(cluster[A].runtime).late)
        outbox = peers(cluster[B].runtime).outbox
        monkeypatch.setattr(
            outbox,
            "_handler",
            SimpleNamespace(on_request=partial(outbox.refuse, reason=UNRESTORED)),
        )
        outcome = await cluster.push(A, 1)
        assert outcome.kind == OutcomeKind.COMMITTED, outcome.reason
        assert outcome.confirmed == 2, outcome.reason


@simulated
async def test_a_claim_waits_for_a_skipped_peer_if_the_fast_peer_cannot_store_its_promise() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: 0.4 if C in (sender, to) else 0.001
        await until(lambda: C in peers(cluster[A].runtime).late)
        assert (await cluster.push(B, 1)).kind is OutcomeKind.COMMITTED
        await asyncio.sleep(0.1)
        assert C in peers(cluster[A].runtime).late
        cluster[B].journal.failure = DiskRefused("the disk is full")
        outcome = await cluster.push(A, 2, 1)
        cluster[B].journal.failure = None
        assert outcome.kind == OutcomeKind.COMMITTED, outcome.reason
        assert outcome.confirmed == 2, outcome.reason

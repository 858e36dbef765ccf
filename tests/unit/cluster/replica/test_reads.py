"""Once a push is acknowledged, every later read sees it on every node, despite network faults
(R5)."""

import asyncio
import contextlib
import random
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from node.cluster.peers.majority import HEDGE_S, LATE_MAX
from node.common.ports.errors import (
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    VersionNotReached,
)
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    History,
    Message,
    Pong,
    Prepare,
    Query,
    Status,
)
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.quorum import VoterSet
from node.service.read.reads import Consistency
from tests.support.in_process.insides import late_answers
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    SimulatedLoop,
    cluster_with_repository,
    simulated,
)
from tests.support.waiting import until

Rule = Callable[[NodeId, NodeId, Message], float | None]


def lost(*kinds: type[Message]) -> Rule:
    return lambda sender, to, message: None if isinstance(message, kinds) else 0.001


def late(delay_s: float, *kinds: type[Message]) -> Rule:
    return lambda sender, to, message: delay_s if isinstance(message, kinds) else 0.001


@pytest.mark.parametrize(
    "rule",
    [lost(Commit), late(1.5, Commit), late(0.02, Query), lost(History)],
    ids=["commit lost", "commit late", "query late", "history lost"],
)
@simulated
async def test_a_read_on_another_node_sees_an_acknowledged_push(rule: Rule) -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = rule
        for number in range(1, 6):
            writer, *readers = random.Random(number).sample((A, B, C), 3)
            main = await cluster.main(writer)
            assert main == number - 1
            assert (
                await cluster.push(writer, number, main, content=b"%d" % number)
            ).kind is OutcomeKind.COMMITTED
            assert [await cluster.main(node) for node in readers] == [number, number]


@simulated
async def test_a_node_that_missed_everything_serves_no_stale_data() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        for number in range(1, 100):
            assert (
                await cluster.push(A, number, number - 1, content=b"%d" % number)
            ).kind is OutcomeKind.COMMITTED
        cluster.network.cut = {frozenset((C, A))}
        await cluster.settle(0.6)
        assert await cluster.main(C) == 99


@pytest.mark.parametrize("frozen", [B, C])
@simulated
async def test_a_lagging_node_catches_up_from_the_peer_that_answered(frozen: NodeId) -> None:
    """A push waits only briefly for this read.
    If the node asked the frozen peer first, git would be shown stale refs."""
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: None if A in (sender, to) else 0.001
        await cluster.push(B, 1)
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: None if frozen in (sender, to) else 0.001
        began_at = asyncio.get_running_loop().time()
        assert await cluster.main(A) == 1
        assert asyncio.get_running_loop().time() - began_at < 0.15


@simulated
async def test_a_read_succeeds_with_one_peer_down() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        await cluster[C].crash()
        began = asyncio.get_running_loop().time()
        assert await cluster.main(B) == 1
        assert asyncio.get_running_loop().time() - began < 0.1


@simulated
async def test_a_non_voter_does_not_count_its_own_answer_toward_a_read_majority() -> None:
    """This node is a member, but not one of the repository's three voters. If it counted itself, it
    would need only one voter's answer. The read could then miss a change that the other two voters
    have decided.
    """
    async with cluster_with_repository(settle_s=1) as cluster:
        for node in cluster.nodes:
            replica = await cluster[node].replica()
            replica._machine.register = replace(
                replica.register, voters=VoterSet.of((A, B, NodeId("node-0")))
            )
            replica.voter.register = replica.register
        assert await cluster.main(C) == 0
        cluster.network.cut = {frozenset((C, A))}
        with pytest.raises(ReadUnavailable, match="2 of 3 voters"):
            await cluster.main(C)


@simulated
async def test_a_read_does_not_see_a_change_that_is_being_aborted() -> None:
    """The reader's node has accepted the change, but does not know the outcome.
    The abort ends before the read times out."""
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lost(Prepare)
        pushing = asyncio.create_task(cluster.push(A, 1))
        await asyncio.sleep(0.2)
        assert await cluster.main(A) == 0
        assert (await pushing).kind is OutcomeKind.ABORTED


@simulated
async def test_a_read_waits_for_a_change_in_doubt_and_sees_its_outcome() -> None:
    """Node A crashes before it decides a change that B has accepted. A read on C then queries B."""
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if sender == B and to == A else 0.001
        )
        pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.02)
        await cluster[A].crash()
        await asyncio.gather(pushing, return_exceptions=True)
        cluster.network.rule = lambda sender, to, message: 0.001
        began = asyncio.get_running_loop().time()
        seen = await cluster.main(C)
        assert asyncio.get_running_loop().time() - began <= 2 * 2.0 + 1.0
        assert await cluster.main(B) == seen
        await cluster[A].start()
        await cluster.settle()
        assert await cluster.main(A) == seen
        assert len(await cluster.positions()) == 1


@pytest.mark.parametrize("after_s", [0.0015, 0.03], ids=["during its query", "during its wait"])
@simulated
async def test_a_read_does_not_count_the_time_for_which_its_process_was_stopped(
    after_s: float,
) -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: None if to == A else 0.001
        holder = await cluster[B].replica()
        pushing = asyncio.create_task(cluster.push(A, 1))
        await until(lambda: holder.in_doubt)
        await cluster[A].crash()
        await asyncio.gather(pushing, return_exceptions=True)
        reading = asyncio.create_task(cluster.main(C))
        await asyncio.sleep(after_s)
        assert not reading.done()
        asyncio.get_running_loop().jump(6)
        assert await reading == await cluster.main(B)


@simulated
async def test_a_reader_settles_an_undecided_change_if_the_accepting_voter_is_cut_off() -> None:
    """B has accepted the change, but cannot send anything through the broker.
    So the reader's node settles the change (C3)."""
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if to == C and isinstance(message, Prepare | Claim) else 0.001
        )
        holder = await cluster[B].replica()
        pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await until(lambda: holder.in_doubt)
        await cluster[A].crash()
        await asyncio.gather(pushing, return_exceptions=True)
        cluster.network.rule = lambda sender, to, message: (
            None if sender == B and isinstance(message, Claim | Prepare | Abort) else 0.001
        )
        began = asyncio.get_running_loop().time()
        assert await cluster.main(C) == 1
        assert asyncio.get_running_loop().time() - began < 5.0


@simulated
async def test_a_read_without_a_majority_fails_promptly_and_lists_the_unreachable_peers() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        began = asyncio.get_running_loop().time()
        with pytest.raises(ReadUnavailable, match=r"no answer from node-1, node-2"):
            await cluster.main(C)
        assert asyncio.get_running_loop().time() - began <= 1.1
        await cluster.settle(5)
        began = asyncio.get_running_loop().time()
        with pytest.raises(ReadUnavailable, match=r"no answer from node-1, node-2"):
            await cluster.main(C)
        assert asyncio.get_running_loop().time() == began, "suspected peers are not waited for"


@simulated
async def test_reads_continue_while_the_broker_is_down() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        cluster.network.without_broker(A, B, C)
        await cluster.settle(2)
        refused = await cluster.push(A, 2, 1)
        assert refused.kind == OutcomeKind.ABORTED
        assert refused.sent is False
        assert [await cluster.main(node) for node in (A, B, C)] == [1, 1, 1]
        cluster.network.without_broker()
        await cluster.settle(1)
        assert (await cluster.push(A, 2, 1)).kind is OutcomeKind.COMMITTED


@simulated
async def test_a_node_cut_off_from_the_broker_refuses_writes_without_delaying_other_nodes() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.without_broker(C)
        await cluster.settle(2)
        assert (await cluster.push(C, 1)).sent is False
        began = asyncio.get_running_loop().time()
        assert (await cluster.push(A, 1)).confirmed == 2
        assert asyncio.get_running_loop().time() - began < 0.1
        assert await cluster.main(C) == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@simulated
async def test_no_read_is_ever_older_than_an_acknowledged_push(seed: int) -> None:
    """All nodes serve writes and reads.
    Meanwhile the network loses and delays messages, and isolates one node at a time."""
    chance = random.Random(seed)
    acknowledged = 0
    async with cluster_with_repository(read_timeout_s=3.0) as cluster:

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            if chance.random() < 0.08:
                return None
            return chance.random() * (1.0 if chance.random() < 0.1 else 0.02)

        cluster.network.rule = rule
        seen: list[tuple[int, int]] = []
        ended = asyncio.Event()

        async def write() -> None:
            nonlocal acknowledged
            now = 0
            number = 0
            while number < 40:
                node = chance.choice((A, B, C))
                number += 1
                outcome = await cluster.push(node, number, now, content=b"%d" % number)
                if outcome.kind is OutcomeKind.COMMITTED:
                    acknowledged = now = number
                else:
                    now = await read_until_it_works(node)
            ended.set()

        async def read_until_it_works(node: NodeId) -> int:
            while True:
                try:
                    return await cluster.main(node)
                except ReadUnavailable:
                    await asyncio.sleep(0.05)

        async def read() -> None:
            while not ended.is_set():
                before = acknowledged
                with contextlib.suppress(ReadUnavailable):
                    seen.append((before, await cluster.main(chance.choice((A, B, C)))))
                await asyncio.sleep(chance.random() * 0.1)

        async def cut() -> None:
            while not ended.is_set():
                alone = chance.choice((A, B, C))
                cluster.network.cut = {
                    frozenset((alone, other)) for other in (A, B, C) if other != alone
                }
                await asyncio.sleep(chance.random() * 3)
                cluster.network.cut = set()
                await asyncio.sleep(chance.random() * 5)

        async with asyncio.TaskGroup() as group:
            for work in (write, read, read, cut):
                group.create_task(work())
        old = [(acked, found) for acked, found in seen if found < acked]
        assert not old, f"seed {seed}: reads showed less than was acknowledged before they began"
        assert acknowledged > 5, "the test must push something"
        assert len(seen) > 20
        cluster.network.cut = set()
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle(10)
        assert len(await cluster.positions()) == 1
        for node in (A, B, C):
            assert not (await cluster[node].replica()).aside


# --------------------------------------------------------------- the cost of a read, and slow peers


@simulated
async def test_a_read_queries_a_second_peer_only_if_the_first_is_slow() -> None:
    """A read neither cancels nor awaits its query to the slower peer.
    Later reads never reuse that query (R5)."""
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            0.5 if isinstance(message, Query) and to == C else 0.001
        )
        cluster.network.sent.clear()
        for _ in range(10):
            began_at = asyncio.get_running_loop().time()
            await cluster.main(A)
            assert asyncio.get_running_loop().time() - began_at < HEDGE_S + 0.01
        assert cluster.network.sent[A, "Query"] == 15, "each peer first in its turn"
        await cluster.settle(1)
        assert cluster.network.sent[C, "Status"] == 5, "what nobody waits for comes in all the same"


@simulated
async def test_a_lost_query_counts_as_one_failure_even_if_several_reads_share_it() -> None:
    """Five failures in a row would open the circuit breaker, so reads that share a query must count
    as one failure (M7)."""
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.down.add(C)
        await cluster.settle(5)
        cluster.network.rule = lambda sender, to, message: (
            9.0 if isinstance(message, Query) else 0.001
        )
        cluster.network.sent.clear()
        refused = await asyncio.gather(
            *(cluster.main(A) for _ in range(10)), return_exceptions=True
        )
        assert all(isinstance(error, ReadUnavailable) for error in refused)
        assert cluster.network.sent[A, "Query"] == 2
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.main(A)


@simulated
async def test_a_read_queries_another_peer_immediately_if_one_fails() -> None:
    nodes = (A, B, C, NodeId("node-4"), NodeId("node-5"))
    async with InProcessCluster(nodes) as cluster:
        await cluster.create(A)
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: 0.002
        cluster.network.sent.clear()
        await cluster.main(A)
        assert cluster.network.sent[A, "Query"] == 2
        cluster.network.down |= {B, C}
        began_at = asyncio.get_running_loop().time()
        for _ in range(4):
            await cluster.main(A)
        assert asyncio.get_running_loop().time() - began_at < 4 * HEDGE_S


@simulated
async def test_abandoned_queries_are_limited_in_number_and_dropped_at_shutdown() -> None:
    async with cluster_with_repository(
        settle_s=1, reads_max=1000, repository_reads_max=1000
    ) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Query) and to == C else 0.001
        )
        await asyncio.gather(*(cluster.main(A) for _ in range(LATE_MAX + 50)))
        runtime = cluster[A].runtime
        assert len(late_answers(runtime)) <= LATE_MAX
        await cluster[A].crash()
        assert not late_answers(runtime)


# ------------------------------------------------------------ local reads, and versions seen before


@simulated
async def test_a_local_read_asks_no_peer_and_may_be_stale() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        await cluster.push(A, 1)
        cluster.network.sent.clear()
        assert await cluster.main(C, Consistency.LOCAL) == 0
        assert cluster.network.sent[C, "Query"] == 0


@pytest.mark.parametrize("consistency", Consistency)
@simulated
async def test_a_read_with_a_minimum_version_sees_that_version_on_every_node(
    consistency: Consistency,
) -> None:
    """The read must see the version even on a node that missed the commit, must fetch history, or
    was partitioned."""
    async with cluster_with_repository(settle_s=1) as cluster:
        for number, rule in enumerate(
            (lost(Commit), lost(Commit, Prepare), late(1.5, Commit), late(0.3, History)), start=1
        ):
            cluster.network.rule = (
                rule if number != 2 else lambda sender, to, message: None if to == C else 0.001
            )
            outcome = await cluster.push(A, number, number - 1, content=b"%d" % number)
            assert outcome.position is not None
            if number == 2:
                await cluster.settle(0.01)
                cluster.network.rule = lost(Commit)
            for node in (C, B, A):
                assert await cluster.main(node, consistency, outcome.position.version) == number


@simulated
async def test_a_local_read_with_a_minimum_version_triggers_catch_up_after_a_partition() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        for number in range(1, 30):
            await cluster.push(A, number, number - 1, content=b"%d" % number)
        await cluster.settle(2)
        reading = asyncio.create_task(cluster.main(C, Consistency.LOCAL, 30))
        await asyncio.sleep(1)
        assert not reading.done()
        cluster.network.cut = {frozenset((C, A))}
        assert await reading == 29


@pytest.mark.parametrize("consistency", Consistency)
@simulated
async def test_a_read_of_a_version_unknown_to_a_majority_is_refused_after_one_query(
    consistency: Consistency,
) -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.sent.clear()
        began_at = asyncio.get_running_loop().time()
        for version in (2, 2**53 - 1):
            with pytest.raises(
                VersionNotReached,
                match=f"version {version} .* not known to a majority, 1 is the newest",
            ) as told:
                await cluster.main(B, consistency, version)
            assert told.value.position is not None
            assert told.value.position.version == 1
        assert asyncio.get_running_loop().time() - began_at < 0.01
        assert cluster.network.sent[B, "Query"] == 2


@pytest.mark.parametrize("cut", [False, True], ids=["silent", "suspected"])
@simulated
async def test_a_read_without_a_majority_sends_few_queries_while_waiting_for_a_version(
    cut: bool,
) -> None:
    async with cluster_with_repository(settle_s=1, read_timeout_s=20.0) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Query | Status) else 0.001
        )
        if cut:
            cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
            await cluster.settle(5)
        cluster.network.sent.clear()
        began_at = asyncio.get_running_loop().time()
        with pytest.raises(
            VersionNotReached,
            match="this node has version 1, but needs 7; try again, or ask another node",
        ):
            await cluster.main(C, Consistency.LOCAL, 7)
        assert 19.9 < asyncio.get_running_loop().time() - began_at < 21.1
        assert cluster.network.sent[C, "Query"] <= (0 if cut else 40)


@simulated
async def test_a_read_that_waits_for_a_pending_version_fails_if_the_change_is_aborted() -> None:
    for end, seen in ((0.2, 1), (100.0, None)):
        async with cluster_with_repository(settle_s=1) as cluster:
            cluster.network.rule = lost(Prepare)
            pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
            await asyncio.sleep(0.1)
            reading = asyncio.create_task(cluster.main(A, Consistency.LINEARIZABLE, 2))
            await asyncio.sleep(end if end < 1 else 0)
            if end < 1:
                cluster.network.rule = late(0.001, Prepare)
                assert await reading == seen
            else:
                with pytest.raises(VersionNotReached):
                    await reading
            await pushing


@pytest.mark.parametrize("consistency", Consistency)
@simulated
async def test_a_replica_that_is_set_aside_serves_no_reads(consistency: Consistency) -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        replica = await cluster[A].replica()
        replica.alarm("its digest is another one", set_aside=True)
        for at_least in (0, 1, 5):
            with pytest.raises(
                ReadUnavailable, match=r"set aside \(its digest is another one\); another node"
            ) as told:
                await cluster.main(A, consistency, at_least)
            assert told.value.position is not None
        with pytest.raises(ReadUnavailable, match="set aside"):
            await cluster[A].service.reads.require_exists(NAME, consistency)
        assert await cluster.main(B) == 0, "the others read on: two of three"


@simulated
async def test_a_waiting_reader_is_notified_when_its_replica_is_set_aside() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Query | Status) else 0.001
        )
        reading = asyncio.create_task(cluster.main(C, Consistency.LOCAL, 7))
        await asyncio.sleep(2)
        (await cluster[C].replica()).alarm("it is wrong", set_aside=True)
        with pytest.raises(ReadUnavailable, match="set aside"):
            await reading


@simulated
async def test_an_existence_check_asks_peers_only_if_the_node_does_not_know_the_repository() -> (
    None
):
    async with InProcessCluster() as cluster:
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: (
            None
            if to == C
            and getattr(message, "repository", None) == NAME.key
            and not isinstance(message, Query | Status)
            else 0.001
        )
        await cluster.create(A)
        await until(lambda: cluster[C].runtime.cluster.catalog.get(NAME.key))
        cluster.network.sent.clear()
        await cluster[A].service.reads.require_exists(NAME, Consistency.LINEARIZABLE)
        assert cluster.network.sent[A, "Query"] == 0
        with pytest.raises(RepositoryAbsent):
            await cluster[C].service.reads.require_exists(NAME, Consistency.LOCAL)
        assert cluster.network.sent[C, "Query"] == 0
        cluster.network.rule = lost(Commit)
        await cluster[C].service.reads.require_exists(NAME, Consistency.LINEARIZABLE)
        assert cluster.network.sent[C, "Query"] == 1
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        await cluster.settle(5)
        with pytest.raises(ReadUnavailable, match="no answer from node-1, node-2"):
            await cluster[C].service.reads.require_exists(NAME, Consistency.LINEARIZABLE)
        await cluster[C].service.reads.require_exists(NAME, Consistency.LOCAL)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@simulated
async def test_a_client_never_sees_an_older_version_despite_crashes_and_partitions(
    seed: int,
) -> None:
    """Nodes crash, restart and get partitioned. Each client sends the highest version that it has
    seen as Min-Version. No local or linearizable read may return an older version. No linearizable
    read may miss an acknowledged push.
    """
    chance = random.Random(seed)
    crashes = cuts = served = 0
    async with cluster_with_repository(read_timeout_s=2.0) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if chance.random() < 0.03 else chance.random() * 0.02
        )
        acknowledged = 0
        ended = asyncio.Event()

        async def answered[Got](ask: Callable[[NodeId], Coroutine[Any, Any, Got]]) -> Got | None:
            """Queries a random running node.
            Returns None if the node fails, is killed or times out."""
            node = chance.choice([node for node in (A, B, C) if cluster[node].up])
            task = asyncio.ensure_future(ask(node))
            await asyncio.wait({task}, timeout=5)
            task.cancel()
            (answer,) = await asyncio.gather(task, return_exceptions=True)
            if isinstance(answer, BaseException):
                gone = isinstance(answer, AssertionError) and not cluster[node].up
                assert gone or isinstance(
                    answer, StorageError | ReadUnavailable | asyncio.CancelledError
                ), answer
                return None
            return answer

        async def write() -> None:
            nonlocal acknowledged
            for number in range(1, 60):
                ref = RefName(f"refs/heads/{number}")
                push = partial(cluster.push, new=number, ref=ref, content=b"%d" % number)
                outcome = await answered(push)
                if (
                    outcome is not None
                    and outcome.kind is OutcomeKind.COMMITTED
                    and outcome.position is not None
                ):
                    acknowledged = max(acknowledged, outcome.position.version)
                await asyncio.sleep(chance.random() * 0.3)
            ended.set()

        async def read(consistency: Consistency) -> None:
            nonlocal served
            seen = 1  # the version that created the repository
            while not ended.is_set():
                before = acknowledged
                register = await answered(
                    partial(cluster.read, consistency=consistency, at_least=seen)
                )
                if register is not None:
                    served += 1
                    assert register.position.version >= seen, f"seed {seed}: back in time"
                    if consistency is Consistency.LINEARIZABLE:
                        assert register.position.version >= before, (
                            f"seed {seed}: an acknowledged push is missing"
                        )
                    seen = register.position.version
                await asyncio.sleep(chance.random() * 0.1)

        async def disturb() -> None:
            nonlocal crashes, cuts
            while not ended.is_set():
                victim = chance.choice((A, B, C))
                # Every seed causes at least one crash and one partition.
                if crashes == 0 or (cuts and chance.random() < 0.5):
                    await cluster[victim].crash()
                    crashes += 1
                    await asyncio.sleep(chance.random() * 3)
                    await cluster[victim].start()
                else:
                    cluster.network.cut = {
                        frozenset((victim, other)) for other in (A, B, C) if other != victim
                    }
                    cuts += 1
                    await asyncio.sleep(chance.random() * 3)
                    cluster.network.cut = set()
                await asyncio.sleep(chance.random() * 3)

        async def to_its_end(work: Coroutine[Any, Any, None]) -> None:
            try:
                await work
            finally:
                ended.set()

        works = [
            write(),
            disturb(),
            *(read(consistency) for consistency in (*Consistency, *Consistency)),
        ]
        await asyncio.gather(*map(to_its_end, works))
        assert acknowledged > 20
        assert served > 100
        assert crashes
        assert cuts
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle(10)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_suspended_node_serves_immediately_when_it_is_resumed() -> None:
    """After SIGSTOP, the node's heartbeat timers have expired.
    The node must not suspect all its peers and refuse reads."""
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(2)
        cluster.network.rule = late(3.0, Pong)
        await cluster.settle(0.7)  # heartbeats to both peers are in flight
        stand_still(10.0)
        cluster.network.rule = lambda sender, to, message: 0.001
        await asyncio.sleep(0)
        for _ in range(20):
            assert await cluster.main(A) == 1
            await asyncio.sleep(0.01)
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        cluster.network.rule = lost(Pong)
        await cluster.settle(0.7)
        stand_still(10.0)
        # After the pause, a peer is suspected if it misses one more heartbeat.
        await cluster.settle(2)
        assert {peer.state for peer in cluster[A].service.status.state().peers} == {"suspected"}


def stand_still(seconds: float) -> None:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimulatedLoop)
    loop.jump(seconds)

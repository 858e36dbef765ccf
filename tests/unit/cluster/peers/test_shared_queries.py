"""Concurrent reads share their queries to a peer (M7).
Uses a real client and server, connected without a socket."""

import asyncio
from collections.abc import Iterable
from typing import Any

from broker.codec import Sealed
from broker.direct import HttpPeers
from broker.direct_server import BATCH_WAIT_S, DirectServer
from node.cluster.peers.shared_queries import GATHER_S, SharedQueries
from node.common.ports.errors import Busy, NoAnswer, PeerUnreachable
from node.common.ports.transport import TOGETHER_MAX
from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.messages import History, HistoryPage, InlinePack, Query, Status
from node.protocol.model.ids import ORIGIN, NodeId, RepoId
from tests.support.in_process.runtime import simulated
from tests.support.values.broker import codec, keyrings

ONE = NodeId("node-1")
TWO = NodeId("node-2")
RINGS = keyrings(ONE, TWO)
WAY_BACK_S = 0.1


class Pair(HttpPeers):
    """A client and its peer. The peer reports the ``version`` field as its applied version."""

    def __init__(self, timeout_s: float = 1.0) -> None:
        super().__init__(codec(ONE, RINGS), {TWO: "http://nowhere"})
        self.version = 0
        self.queries = SharedQueries(self, TWO, timeout_s)
        self.messages: list[int] = []
        self._server = DirectServer(codec(TWO, RINGS), self, transport=None)

    async def _post(self, sealed: Sealed, word: str, answer_bytes_max: int, on_progress) -> Any:
        self.messages.append(len(sealed.messages))
        answer = await self._server.serve(word, sealed.data)
        await asyncio.sleep(WAY_BACK_S)
        if answer.status != 200:
            raise PeerUnreachable(repr(answer.body))
        return answer.body

    async def on_question(self, sender: NodeId, query: Query) -> Status:
        if query.repository.startswith("a/broken"):
            raise Busy("it is broken")
        if query.repository == "a/slow":
            await asyncio.sleep(0.5)
        return Status(
            query.repository,
            ORIGIN.digest,
            1,
            ORIGIN,
            AcceptorRecord().promised,
            ORIGIN,
            False,
            self.version,
        )

    def reads(self, names: Iterable[object]) -> list[asyncio.Task[Any]]:
        return [
            asyncio.create_task(self.queries.query(Query(RepoId(f"a/{name}")))) for name in names
        ]


@simulated
async def test_concurrent_reads_share_requests_and_each_gets_its_own_answer() -> None:
    pair = Pair()
    names = ["first", *["same"] * 20, *range(TOGETHER_MAX + 5)]
    answers = await asyncio.gather(*pair.reads(names))
    assert [answer.repository for answer in answers] == [f"a/{name}" for name in names]
    assert pair.messages == [1, TOGETHER_MAX, 6]


@simulated
async def test_a_read_never_reuses_a_query_that_was_sent_before_the_read_began() -> None:
    pair = Pair()
    reads = []
    for pair.version in range(300):
        reads += pair.reads(["same"])
        await asyncio.sleep(GATHER_S / 4)
    assert all(
        answer.applied >= arrived for arrived, answer in enumerate(await asyncio.gather(*reads))
    )
    assert len(pair.messages) < 100


@simulated
async def test_a_broken_or_slow_repository_does_not_block_answers_about_the_others() -> None:
    """Each query in a shared request is handled independently (M3)."""
    pair = Pair()
    _, broken, slow, good = reads = pair.reads(["first", "broken", "slow", "good"])
    await asyncio.sleep(2 * GATHER_S + BATCH_WAIT_S + WAY_BACK_S)
    assert good.result().repository == "a/good"
    await asyncio.wait(reads)
    assert "it is broken" in str(broken.exception())
    assert slow.result().repository == "a/slow"


@simulated
async def test_an_unanswered_shared_query_is_retried_only_once() -> None:
    """Sixteen reads of a broken repository share one retry.
    Sixteen failed retries would open the peer's circuit."""
    pair = Pair()
    _, _, *errors = await asyncio.gather(
        *pair.reads(["first", "good", *["broken"] * 16]), return_exceptions=True
    )
    assert all("it is broken" in str(error) for error in errors)
    assert pair.messages == [1, 2, 1]


@simulated
async def test_every_reader_gets_the_error_of_a_failed_request() -> None:
    pair = Pair()
    for error in await asyncio.gather(
        *pair.reads(f"broken{number}" for number in range(3)), return_exceptions=True
    ):
        assert "it is broken" in str(error)
    assert pair.messages == [1, 2], "the request has failed, and nobody asks again"
    for error in await asyncio.gather(
        *Pair(timeout_s=WAY_BACK_S / 2).reads(range(3)), return_exceptions=True
    ):
        assert isinstance(error, NoAnswer)


@simulated
async def test_a_cancelled_reader_does_not_cancel_the_others() -> None:
    pair = Pair()
    first, second, third = pair.reads(range(3))
    await asyncio.sleep(0)
    first.cancel()
    second.cancel()
    assert (await third).repository == "a/2"


@simulated
async def test_waiting_reads_fail_when_the_node_stops() -> None:
    pair = Pair()
    reads = pair.reads(range(2))
    await asyncio.sleep(2 * GATHER_S)
    await pair.queries.close()
    await asyncio.wait(reads)
    assert isinstance(reads[1].exception(), PeerUnreachable)


class HistoryPair(Pair):
    """Its peer answers with pages of 100 KB."""

    async def on_question(self, sender, query):
        pack = InlinePack("0" * 64, b"x" * 75_000, b"")
        return HistoryPage(query.repository, (), ORIGIN, 0, (pack,))


@simulated
async def test_pages_that_do_not_fit_into_a_shared_answer_are_fetched_alone() -> None:
    pair = HistoryPair()
    questions = [History(RepoId(f"a/{number}"), 0) for number in range(13)]
    pages = await asyncio.gather(*map(pair.queries.query, questions))
    assert [page.repository for page in pages] == [each.repository for each in questions]
    assert pair.messages == [1, 12, 1, 1]

"""One node's outbox, between a fake transport and a fake message handler (M1 to M6)."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest

from node.cluster.peers import outbox
from node.cluster.peers.breaker import FAILURES_MAX, Breakers
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.heartbeats import Heartbeats
from node.cluster.peers.outbox import DOUBT_S, OWED_MAX, OWED_S, POLL_S, STOP_S, Outbox
from node.cluster.peers.retry_budget import RetryBudget
from node.cluster.peers.router import Router
from node.common.ports.errors import PeerUnreachable
from node.common.ports.transport import MessageSink, TaggedMessage
from node.protocol.messages import Claim, Message, Ping, Refused, TransportReply, TransportRequest
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.recovery.epochs import JournalEpoch
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.runtime import simulated
from tests.support.values.broker import claim, prepare, refused

ONE, TWO, THREE = (NodeId(f"node-{number}") for number in (1, 2, 3))


class Post:
    """Implements ``ports.Transport``: records the posted messages, or refuses them."""

    name = "post"
    detail = "in the test"

    def __init__(self) -> None:
        self.up = True
        self.refuses = ""
        self.stopped = False
        self.posted: list[tuple[NodeId, list[TaggedMessage]]] = []

    async def start(self, sink: MessageSink) -> None:
        """Does nothing: the test delivers messages itself."""

    async def stop(self) -> None:
        self.stopped = True

    async def renew_copies(self, *, empty: bool) -> None:
        """Does nothing: this transport keeps no copies."""

    def post(self, to: NodeId, batch: Sequence[TaggedMessage]) -> None:
        assert not self.stopped
        if self.refuses:
            raise PeerUnreachable(self.refuses)
        self.posted.append((to, list(batch)))

    def sent(self) -> list[TaggedMessage]:
        return [tagged for _, batch in self.posted for tagged in batch]


class Reader:
    """A fake ``outbox.MessageHandler`` that records messages.
    It raises an exception for any claim with round number 13."""

    def __init__(self) -> None:
        self.requests: list[tuple[NodeId, str, TransportRequest]] = []
        self.replies: list[tuple[NodeId, TransportReply]] = []

    def on_request(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        if isinstance(message, Claim) and message.ballot.round == 13:
            raise RuntimeError("a bug in one replica")
        self.requests.append((sender, number, message))

    def on_reply(self, sender: NodeId, message: TransportReply) -> None:
        self.replies.append((sender, message))


class Desk:
    """The outbox of node-1, with its fakes."""

    def __init__(self) -> None:
        self.post = Post()
        self.reader = Reader()
        self.doubted: list[NodeId] = []
        epochs: Any = SimpleNamespace(
            epoch=JournalEpoch(1, "journal", 1, "start", 1), incarnations=(), seen={}
        )
        self.breakers = Breakers(
            [TWO, THREE], needed=2, suspected=frozenset, on_change=lambda: None
        )
        detector = SimpleNamespace(
            end_idle=lambda: None,
            watch=lambda node: None,
            report_stall=lambda node: None,
            doubt=lambda node, urgent: self.doubted.append(node),
        )
        clock = LoopClock()
        heartbeats = cast(Heartbeats, detector)
        router = Router(clock, [TWO, THREE], self.post, None)
        self.outbox = Outbox(
            clock, router, SeenEpochs(epochs), self.breakers, RetryBudget(clock), heartbeats
        )

    async def asked(
        self, *messages: TransportRequest, to: NodeId = TWO, wait_s: float = 2.0
    ) -> list[TaggedMessage]:
        """Sends the requests and runs the event loop once.
        Returns the messages that reached the transport."""
        before = len(self.post.sent())
        for message in messages:
            self.outbox.send(to, message, wait_s)
        await asyncio.sleep(0)
        return self.post.sent()[before:]

    def answer(
        self, tagged: TaggedMessage, message: Message | None = None, sender: NodeId = TWO
    ) -> None:
        self.outbox.deliver(sender, [TaggedMessage(tagged.id, message or refused())])


async def desk() -> Desk:
    opened = Desk()
    await opened.outbox.start(opened.reader)
    return opened


# ---------------------------------------------------------------- sending


@simulated
async def test_messages_of_one_loop_iteration_are_posted_together_and_in_order() -> None:
    """Messages to a peer are batched without delaying any of them (M2)."""
    here = await desk()
    began = asyncio.get_running_loop().time()
    messages = [claim(round_=number) for number in range(1, 101)]
    for message in messages:
        here.outbox.send(TWO, message, 2.0)
        here.outbox.send(THREE, message, 2.0)
    assert not here.post.posted
    await asyncio.sleep(0)
    assert [to for to, _ in here.post.posted] == [TWO, THREE]
    assert all([tagged.message for tagged in batch] == messages for _, batch in here.post.posted)
    assert len({tagged.id for tagged in here.post.sent()}) == 200
    assert asyncio.get_running_loop().time() == began, "a lone push does not wait for company"


@simulated
async def test_requests_and_replies_are_posted_separately() -> None:
    """The broker has separate queues for requests and replies."""
    here = await desk()
    here.outbox.deliver(TWO, [TaggedMessage("a", claim("node-2"))])
    here.outbox.reply(TWO, "a", refused())
    here.outbox.send(TWO, claim(), 2.0)
    await asyncio.sleep(0)
    assert [[type(tagged.message) for tagged in batch] for _, batch in here.post.posted] == [
        [Claim],
        [Refused],
    ]


@simulated
async def test_an_unreachable_peer_is_reported_in_the_next_loop_iteration() -> None:
    """Flushing the outbox runs no callback that might send another message (M4)."""
    here = await desk()
    here.post.refuses = "no route"
    here.outbox.send(TWO, claim(), 2.0)
    asyncio.get_running_loop().call_soon(lambda: here.doubted.append(ONE))
    await asyncio.sleep(0)
    assert here.doubted == [ONE]
    await asyncio.sleep(0)
    assert here.doubted == [ONE, TWO]


# ---------------------------------------------------------------- receiving


@simulated
async def test_every_message_is_handled_independently() -> None:
    """A message that fails does not affect the others in its batch (M3)."""
    here = await desk()
    bad = claim("node-2", 13)
    good = claim("node-2", 14)
    here.outbox.deliver(
        TWO, [TaggedMessage("a", bad), TaggedMessage("b", Ping()), TaggedMessage("c", good)]
    )
    assert here.reader.requests == [(TWO, "c", good)]
    assert here.outbox.counters == {"unexpected": 1}, "questions do not come by mail"


@simulated
async def test_a_duplicate_request_is_handled_twice_but_answered_once() -> None:
    here = await desk()
    for _ in range(2):
        here.outbox.deliver(TWO, [TaggedMessage("a", claim("node-2"))])
    assert len(here.reader.requests) == 2
    for _ in range(2):
        here.outbox.reply(TWO, "a", refused())
    await asyncio.sleep(0)
    assert here.post.posted == [(TWO, [TaggedMessage("a", refused())])]


@simulated
async def test_requests_with_the_same_id_from_different_peers_are_distinct() -> None:
    here = await desk()
    for node in (TWO, THREE):
        here.outbox.deliver(node, [TaggedMessage("a", claim(node))])
    here.outbox.reply(THREE, "a", refused())
    await asyncio.sleep(0)
    assert here.post.posted == [(THREE, [TaggedMessage("a", refused())])]


@simulated
async def test_a_reply_is_accepted_once_and_only_for_its_own_request() -> None:
    """A reply must match the ID, peer and repository of a pending request (M6)."""
    here = await desk()
    first, second = await here.asked(claim(round_=1), claim(round_=2))
    elsewhere = Refused(RepoId("bob/other"), claim().ballot, claim().ballot)
    here.answer(first, sender=THREE)
    here.answer(first, elsewhere)
    here.answer(TaggedMessage("never-sent", claim()))
    assert not here.reader.replies
    assert here.outbox.counters == {"unexpected": 2, "late": 1}
    here.answer(first, refused(7))
    here.answer(first, refused(8))
    here.answer(second, refused(9))
    assert here.reader.replies == [(TWO, refused(7)), (TWO, refused(9))]


@simulated
async def test_a_reply_that_arrives_after_its_deadline_is_dropped() -> None:
    here = await desk()
    soon, later = [*await here.asked(claim(), wait_s=1.0), *await here.asked(claim(), wait_s=5.0)]
    await asyncio.sleep(1.0 + POLL_S)
    here.answer(soon)
    assert here.reader.replies == []
    assert here.outbox.counters == {"late": 1}
    here.answer(later)
    assert here.reader.replies == [(TWO, refused())]


# ---------------------------------------------------------------- silence


@simulated
async def test_a_silent_peer_is_pinged_after_150_ms_and_again_at_the_deadline() -> None:
    here = await desk()
    await here.asked(claim(), wait_s=1.0)
    (answered,) = await here.asked(claim(), to=THREE)
    here.answer(answered, sender=THREE)
    await asyncio.sleep(DOUBT_S - POLL_S)
    assert not here.doubted
    await asyncio.sleep(2 * POLL_S)
    assert here.doubted == [TWO]
    await asyncio.sleep(10)
    assert here.doubted == [TWO, TWO]


@simulated
async def test_requests_to_an_unresponsive_peer_are_suspended() -> None:
    here = await desk()
    for _ in range(FAILURES_MAX):
        assert len(await here.asked(claim(), wait_s=1.0)) == 1
    await asyncio.sleep(1.0 + POLL_S)
    assert here.breakers.open == {TWO}
    assert "within 1.0 s" in here.breakers.reason(TWO)
    assert await here.asked(claim()) == []
    assert here.outbox.counters == {"refused": 1}
    assert len(await here.asked(claim(), to=THREE)) == 1


@simulated
async def test_a_slow_vote_does_not_mark_the_peer_as_slow() -> None:
    """A vote may have to wait for objects or history."""
    here = await desk()
    for _ in range(10):
        (tagged,) = await here.asked(prepare())
        await asyncio.sleep(1.5)
        here.answer(tagged)
    assert not here.breakers.open


@simulated
async def test_a_failed_delivery_does_not_cancel_pending_requests() -> None:
    """The failed envelope may have contained only some of the pending requests to the peer."""
    here = await desk()
    first, *_ = await here.asked(*(claim(round_=number) for number in range(1, 2 * FAILURES_MAX)))
    here.outbox.undeliverable(TWO, "connection refused")
    assert here.doubted == [TWO]
    assert here.breakers.open == frozenset()
    here.answer(first)
    assert len(here.reader.replies) == 1
    for _ in range(FAILURES_MAX):
        here.outbox.undeliverable(TWO, "connection refused")
    assert here.breakers.open == {TWO}
    assert "connection refused" in here.breakers.reason(TWO)


@simulated
async def test_a_recovered_peer_gets_messages_immediately_despite_earlier_losses() -> None:
    """Requests lost in a disconnect do not occupy the breaker's trial slots.
    Their timeouts do not count as new failures."""
    here = await desk()
    lost = await here.asked(*(claim(round_=number) for number in range(1, 9)), wait_s=2.0)
    for _ in range(FAILURES_MAX):
        here.outbox.undeliverable(TWO, "connection refused")
    assert here.breakers.open == {TWO}
    await asyncio.sleep(1)
    here.breakers.answered(TWO, 0.001, asyncio.get_running_loop().time(), ping=True)
    assert len(await here.asked(claim(), wait_s=5.0)) == 1
    here.answer(lost[0])
    assert len(here.reader.replies) == 1, "a late vote counts"
    await asyncio.sleep(2)
    assert not here.breakers.open


@simulated
async def test_an_old_failure_is_ignored_if_the_peer_has_answered_since() -> None:
    here = await desk()
    (tagged,) = await here.asked(claim())
    await asyncio.sleep(1)
    here.answer(tagged)
    for _ in range(FAILURES_MAX):
        here.outbox.undeliverable(TWO, "no answer within 3.0 s", 3.0)
    assert not here.breakers.open


@simulated
async def test_losing_the_broker_does_not_count_as_a_peer_failure() -> None:
    here = await desk()
    await here.asked(*(claim(round_=number) for number in range(1, 2 * FAILURES_MAX)), wait_s=1.0)
    here.post.up = False
    here.post.refuses = "no broker"
    await here.asked(*(claim(round_=number) for number in range(1, 2 * FAILURES_MAX)), wait_s=1.0)
    await asyncio.sleep(2)
    assert not here.breakers.open


@simulated
async def test_an_error_while_checking_deadlines_does_not_stop_later_checks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    here = await desk()
    await here.asked(claim(), wait_s=0.5)
    monkeypatch.setattr(here.breakers, "failed", None)
    await asyncio.sleep(1)
    monkeypatch.undo()
    asyncio.get_running_loop().problems.clear()  # the error was reported
    here.doubted.clear()
    await here.asked(claim(), wait_s=0.5)
    await asyncio.sleep(1)
    assert here.doubted == [TWO, TWO]


# ---------------------------------------------------------------- limits and shutdown


@simulated
async def test_nothing_is_sent_while_too_many_requests_are_waiting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(outbox, "WAITING_MAX", 3)
    here = await desk()
    sent = await here.asked(*(claim(round_=number) for number in range(1, 6)))
    assert len(sent) == 3
    assert here.outbox.counters == {"refused": 2}
    here.answer(sent[0])
    assert len(await here.asked(claim())) == 1


@simulated
async def test_new_requests_are_temporarily_ignored_if_too_many_are_unanswered() -> None:
    here = await desk()
    batch = [
        TaggedMessage(str(number), claim("node-2", 100 + number)) for number in range(OWED_MAX + 1)
    ]
    here.outbox.deliver(TWO, batch)
    assert len(here.reader.requests) == OWED_MAX
    assert here.outbox.counters == {"overload": 1}
    here.outbox.reply(TWO, "0", refused())
    here.outbox.deliver(TWO, batch[-1:])
    assert len(here.reader.requests) == OWED_MAX + 1
    await asyncio.sleep(OWED_S + 1)
    here.outbox.deliver(TWO, batch)
    assert len(here.reader.requests) == 2 * OWED_MAX + 1, "nobody answers the first ones any more"


@simulated
async def test_requests_that_raise_an_exception_do_not_count_towards_the_pending_limit() -> None:
    here = await desk()
    for number in range(OWED_MAX):
        here.outbox.deliver(TWO, [TaggedMessage(str(number), claim("node-2", 13))])
    here.outbox.deliver(THREE, [TaggedMessage("good", claim("node-3"))])
    assert [number for _, number, _ in here.reader.requests] == ["good"]


@simulated
async def test_a_stopping_node_answers_pending_requests_and_accepts_no_new_ones() -> None:
    here = await desk()
    loop = asyncio.get_running_loop()
    here.outbox.deliver(
        TWO, [TaggedMessage("a", claim("node-2")), TaggedMessage("b", claim("node-2"))]
    )
    loop.call_later(1, here.outbox.deliver, TWO, [TaggedMessage("c", claim("node-2"))])
    loop.call_later(1, here.outbox.reply, TWO, "a", refused())
    loop.call_later(2, here.outbox.reply, TWO, "b", refused())
    began = loop.time()
    await here.outbox.stop()
    assert loop.time() - began == pytest.approx(2)
    assert [tagged.id for tagged in here.post.sent()] == ["a", "b"], (
        "the last one before the transport stopped"
    )
    assert here.outbox.counters == {"overload": 1}


@simulated
async def test_a_stopping_node_does_not_wait_for_ever() -> None:
    here = await desk()
    here.outbox.deliver(TWO, [TaggedMessage("a", claim("node-2"))])
    began = asyncio.get_running_loop().time()
    await here.outbox.stop()
    assert asyncio.get_running_loop().time() - began == pytest.approx(STOP_S)
    assert here.post.stopped


@simulated
async def test_a_keepalive_that_closes_a_breaker_may_cause_new_requests(monkeypatch) -> None:
    here = await desk()
    asked = claim()
    await here.asked(asked)
    monkeypatch.setattr(here.breakers, "answered", lambda *_: here.outbox.send(THREE, asked, 2.0))
    here.outbox.on_keepalives(TWO, {(asked.repository, asked.ballot)})
    await asyncio.sleep(0)
    assert [to for to, _ in here.post.posted] == [TWO, THREE]

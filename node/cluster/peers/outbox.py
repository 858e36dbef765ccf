"""The outbox sends claims, prepares, aborts and commits to the other voters, and receives their
replies.

Sending puts a message into its receiver's queue and returns. At the end of that event loop
iteration, each non-empty queue becomes one envelope. There is no timer, so a single push never
waits. Under load, batches form naturally, because one journal transaction wakes all its writers in
one iteration.

A reply is matched to its request by id, and to a state machine by repository. No task or future
waits for the reply. Without a reply, the machine resends its request. This module only tracks how
long a peer is silent while a reply is due, and reports that to the circuit breakers. ``router.py``
chooses between the broker and HTTP.

Rules M1–M6 govern this module. All its state may safely be lost in a crash.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Protocol

import structlog

from node.cluster.peers.breaker import Breakers
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.heartbeats import STALLED_S, Heartbeats
from node.cluster.peers.retry_budget import RetryBudget
from node.cluster.peers.router import Router
from node.common.ports.errors import PeerUnreachable
from node.common.ports.system import Clock
from node.common.ports.transport import TaggedMessage
from node.common.timeouts import OVERDUE_S
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Prepare,
    Promise,
    Refused,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
    refused,
)
from node.protocol.model.ids import Ballot, NodeId, RepoId

WAITING_MAX = 4096
"""The maximum number of outgoing requests awaiting a reply. Further requests are not sent."""
OWED_MAX = 1024
"""The maximum number of incoming requests awaiting a reply from this node.
Further requests are ignored."""
OWED_S = 90.0
"""An incoming request is forgotten if this node has not answered it within this time."""
DOUBT_S = 0.15
"""If a reply takes longer than this, the peer is pinged at once, instead of at the next
heartbeat."""
POLL_S = 0.05
"""The interval between checks for overdue replies, while any reply is outstanding."""
STOP_S = 3.0
"""How long a node keeps answering already received requests during shutdown."""

log = structlog.get_logger()


class MessageHandler(Protocol):
    """Handles incoming messages. ``service/cluster/peer_messages.py`` implements it."""

    def on_request(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        """Handles a request. Except for commits, the answer is sent with ``Outbox.reply`` once the
        effects are durable."""
        ...

    def on_reply(self, sender: NodeId, message: TransportReply) -> None: ...


@dataclass(slots=True)
class _Request:
    """A request that waits for its reply."""

    to: NodeId
    repository: RepoId
    ballot: Ballot
    sent_at: float
    wait_s: float
    deadline_at: float
    doubted: bool = False
    failed: bool = False
    """Whether a delivery failure to the peer has already been counted for this request."""


class Outbox:
    """The outbox of one node. Implements ``ports.MessageSink``."""

    def __init__(
        self,
        clock: Clock,
        router: Router,
        epochs: SeenEpochs,
        breakers: Breakers,
        budget: RetryBudget,
        heartbeats: Heartbeats,
    ) -> None:
        self.counters: Counter[str] = Counter()
        """Counts of dropped messages by reason: late, unexpected, refused, overload."""
        self._clock = clock
        self._router = router
        self._epochs = epochs
        self._breakers = breakers
        self._budget = budget
        self._heartbeats = heartbeats
        self._handler: MessageHandler | None = None
        self._requests: dict[NodeId, list[TaggedMessage]] = {}
        self._replies: dict[NodeId, list[TaggedMessage]] = {}
        self._waiting: dict[str, _Request] = {}
        self._owed: OrderedDict[tuple[NodeId, str], float] = OrderedDict()
        """The incoming requests currently being handled, with their arrival times."""
        self.stopping = False
        self._settled = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def __repr__(self) -> str:
        return f"<Outbox {len(self._waiting)} replies due, {len(self._owed)} owed>"

    async def start(self, handler: MessageHandler) -> None:
        self._handler = handler
        await self._router.start(self)

    async def stop(self) -> None:
        """Stops accepting requests, answers the requests in progress, and then disconnects."""
        self.stopping = True
        self._settled.clear()
        if self._owed:
            try:
                async with asyncio.timeout(STOP_S):
                    await self._settled.wait()
            except TimeoutError:
                log.info("requests of peers not answered", count=len(self._owed))
        if self._timer is not None:
            self._timer.cancel()
        self._flush()
        await self._router.stop()

    # ------------------------------------------------------------ sending

    def send(self, to: NodeId, message: Claim | Prepare | Abort, wait_s: float) -> None:
        """Sends a request.
        The reply is accepted only if the peer is never silent for longer than ``wait_s``."""
        if len(self._waiting) >= WAITING_MAX or not self._breakers.admits(to):
            self.counters["refused"] += 1
            return
        self._budget.earn()
        self._breakers.began(to)
        tagged = TaggedMessage(self._epochs.next_id(), message)
        now = self._clock.now()
        self._waiting[tagged.id] = _Request(
            to, message.repository, message.ballot, now, wait_s, now + wait_s
        )
        self._watch()
        self._heartbeats.watch(to)
        self._put(self._requests, to, tagged)

    def send_commit(self, to: NodeId, commit: Commit) -> None:
        """Sends a commit, which has no reply.
        A peer that misses the commit learns of it from the next prepare or heartbeat."""
        if self._breakers.admits(to):
            self._put(self._requests, to, TaggedMessage(self._epochs.next_id(), commit))
        else:
            self.counters["refused"] += 1

    def refuse(self, to: NodeId, number: str, request: TransportRequest, reason: str) -> None:
        """Refuses a request that cannot be handled."""
        if not isinstance(request, Commit):
            self.reply(to, number, refused(request, reason))

    def arrived_at(self, sender: NodeId, number: str) -> float:
        """Returns when an unanswered request arrived, or the current time if that is not known."""
        return self._owed.get((sender, number)) or self._clock.now()

    def reply(self, to: NodeId, number: str, message: TransportReply) -> None:
        """Sends a reply. Any promise or vote in the reply must already be durable (M1)."""
        arrived_at = self._owed.pop((to, number), None)
        if arrived_at is not None:
            self._put(self._replies, to, TaggedMessage(number, message))
        if not self._owed:
            self._settled.set()

    def _put(
        self, boxes: dict[NodeId, list[TaggedMessage]], to: NodeId, tagged: TaggedMessage
    ) -> None:
        if not (self._requests or self._replies):
            self._heartbeats.end_idle()
            asyncio.get_running_loop().call_soon(self._flush)
        boxes.setdefault(to, []).append(tagged)

    def _flush(self) -> None:
        """Flushes all queues (M2).
        Never calls a replica, so unreachable peers are reported in the next loop iteration (M4)."""
        requests = self._requests
        self._requests = {}
        replies = self._replies
        self._replies = {}
        for boxes in (requests, replies):
            for to, messages in boxes.items():
                try:
                    self._router.post(to, messages)
                except PeerUnreachable as error:
                    asyncio.get_running_loop().call_soon(self.undeliverable, to, str(error))

    # ------------------------------------------------------------ receiving

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Delivers each message separately, so that a broken replica blocks no others (M3)."""
        for tagged in messages:
            try:
                self._deliver(sender, tagged)
            except Exception:
                log.exception("mail not handled", peer=sender, kind=type(tagged.message).__name__)

    def _deliver(self, sender: NodeId, tagged: TaggedMessage) -> None:
        match tagged.message:
            case Promise() | Vote() | Refused():
                self._on_reply(sender, tagged.id, tagged.message)
            case Claim() | Prepare() | Abort():
                self._on_request(sender, tagged.id, tagged.message)
            case Commit() if self._handler is not None:
                self._handler.on_request(sender, tagged.id, tagged.message)
            case _:
                self.counters["unexpected"] += 1

    def _on_request(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        now = self._clock.now()
        while self._owed and now - next(iter(self._owed.values())) > OWED_S:
            self._owed.popitem(last=False)
        if self.stopping or self._handler is None or len(self._owed) >= OWED_MAX:
            self.counters["overload"] += 1
            return
        self._owed[sender, number] = now
        try:
            self._handler.on_request(sender, number, message)
        except Exception:
            self._owed.pop((sender, number), None)
            raise

    def _on_reply(self, sender: NodeId, number: str, message: TransportReply) -> None:
        """Accepts a reply only if its request is pending, and peer and repository match (M6)."""
        request = self._waiting.get(number)
        if request is None:
            self.counters["late"] += 1
            return
        if request.to != sender or request.repository != message.repository:
            self.counters["unexpected"] += 1
            log.warning(
                "reply refused",
                peer=sender,
                repository=message.repository,
                kind=type(message).__name__,
            )
            return

        del self._waiting[number]
        if not request.failed:
            self._breakers.ended(sender)
        # A reply never counts as slow, because a voter may be waiting for data or a turn (C7).
        self._breakers.answered(sender, 0.0, self._clock.now())
        if _declines(message):
            # This comes first, so that the coordinator still waits for a slow peer.
            self._breakers.declined(sender, self._clock.now())
        if self._handler is not None:
            self._handler.on_reply(sender, message)

    # ------------------------------------------------------------ silence

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        """Records a delivery failure.
        Pending requests are not cancelled, because the peer may have received some of them."""
        self._failed(to, reason, self._clock.now() - after_s)
        for request in self._waiting.values():
            if request.to == to and not request.failed:
                request.failed = True
                self._breakers.ended(to)
        self._heartbeats.doubt(to, urgent=True)

    def on_keepalives(self, sender: NodeId, ballots: Container[tuple[RepoId, Ballot]]) -> None:
        """Keeps waiting for the replies of a peer that is still working on these ballots (C14)."""
        now = self._clock.now()
        # A breaker that closes makes coordinators send more requests, so iterate over a copy.
        for request in list(self._waiting.values()):
            if request.to == sender and (request.repository, request.ballot) in ballots:
                request.deadline_at = now + request.wait_s
                self._breakers.answered(sender, 0.0, now)

    def _watch(self) -> None:
        if self._timer is None and self._waiting:
            self._timer = asyncio.get_running_loop().call_later(
                POLL_S, self._check_overdue, self._clock.now() + POLL_S
            )

    def _check_overdue(self, due_at: float) -> None:
        """Pings peers whose replies are late, and abandons requests that have timed out."""
        now = self._clock.now()
        self._timer = None
        for number, request in list(self._waiting.items()):
            if now - due_at > OVERDUE_S:
                # This process was not running, so the reply may be waiting to be read.
                request.deadline_at += now - max(due_at, request.sent_at)
            if now - request.sent_at >= STALLED_S:
                self._heartbeats.report_stall(request.to)
            if now >= request.deadline_at:
                del self._waiting[number]
                self._router.forget(request.to, number)
                if request.failed:
                    continue
                self._breakers.ended(request.to)
                self._failed(
                    request.to, f"no answer within {request.wait_s:.1f} s", request.sent_at
                )
            elif request.doubted or now - request.sent_at < DOUBT_S:
                continue
            request.doubted = True
            self._heartbeats.doubt(request.to, urgent=True)
        self._router.hedge(now)
        self._watch()

    def _failed(self, node: NodeId, reason: str, began_at: float) -> None:
        # Do not blame the peer if this node has lost its own connection.
        if node not in self._router.unroutable:
            self._breakers.failed(node, reason, began_at, self._clock.now())


def _declines(reply: TransportReply) -> bool:
    """Whether the peer cannot take part in a write. A refusal in favor of a higher ballot is only
    contention. A peer that failed to store its promise gives no reason, but names a lower
    ballot."""
    if isinstance(reply, Refused):
        return bool(reply.reason) or reply.promised < reply.ballot
    return isinstance(reply, Vote) and reply.kind is VoteKind.NO

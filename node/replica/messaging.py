"""The messages between one replica and the other voters, complete and signed.

The machine writes only what it decides. Here a prepare gets its small packs, a promise says whether the objects of the accepted
change are on this node, and votes and decisions are signed. A vote says how long it took. Messages travel by
``peers/outbox.py``.

A request of a peer stays here until it is answered. The machine knows it by a number of its own.
"""

from dataclasses import dataclass, replace

import structlog

from node.common.tasks import Tasks
from node.ports.errors import NodeError
from node.protocol.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.change import Change
from node.protocol.effects import Decide
from node.protocol.ids import Ballot, Digest, NodeId, RepoId
from node.protocol.levels import LOWEST
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Prepare,
    Promise,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
    refused,
)
from node.replica.context import Context
from node.replica.packs import Packs

log = structlog.get_logger()


@dataclass(slots=True)
class _PeerRequest:
    """A peer's request that is not answered yet. ``number`` is the peer's."""

    sender: NodeId
    number: str
    message: Claim | Prepare | Abort
    disk_s: float = 0.0
    """How long its acceptance took in the journal."""


class Messaging:
    """One replica's messages."""

    def __init__(self, context: Context, repository: RepoId, packs: Packs, tasks: Tasks) -> None:
        self._context = context
        self._repository = repository
        self._packs = packs
        self._tasks = tasks
        self._requests: dict[int, _PeerRequest] = {}
        self._request_count = 0
        self._last_sent: dict[tuple[NodeId, type[TransportRequest]], Ballot] = {}
        self._prepare: tuple[Prepare | None, Prepare | None] = (None, None)
        """The prepare that is being sent: as the machine made it, and complete."""

    @property
    def owed(self) -> int:
        """Requests of peers that are not answered yet."""
        return len(self._requests)

    # ------------------------------------------------------------ requests of this node

    def send(self, to: NodeId, message: TransportRequest) -> None:
        """If the reply does not come, the machine sends the request again. A commit has none."""
        context = self._context
        if isinstance(message, Commit):
            context.peers.outbox.tell(to, message)
            return
        if not self._repeats(to, message):
            context.report.asked[to] += isinstance(message, Prepare)
        elif not context.peers.may_repeat():
            log.debug("not sent again, the retry budget is spent", peer=to, repository=self._repository)
            return
        context.peers.outbox.send(to, self._complete(message) if isinstance(message, Prepare) else message, message.deadline_s)

    def genuine(self, sender: NodeId, reply: TransportReply) -> bool:
        """A yes has its sender's signature; an unsigned one never counts."""
        if not isinstance(reply, Vote) or reply.kind is not VoteKind.YES:
            return True
        return self._context.signer.verify(sender, reply.statement.encode(), reply.signature)

    def _complete(self, prepare: Prepare) -> Prepare:
        """With its small packs, and this node as a holder of all objects. The same object for every peer: it is encoded
        once."""
        if self._prepare[0] is not prepare:
            context = self._context
            forks, holders = prepare.change.requests[0].parent, (context.config.me, *prepare.holders)
            packs = () if forks else context.store.inline(prepare.change.packs)  # a fork's are many, and linked already
            self._prepare = (prepare, replace(prepare, packs=packs, holders=holders))
        assert self._prepare[1] is not None
        return self._prepare[1]

    def sent(self) -> None:
        """Every message of one event is sent. The packs of a prepare may be large, so it is not kept."""
        self._prepare = (None, None)

    def _repeats(self, to: NodeId, message: Claim | Prepare | Abort) -> bool:
        """Whether this is the same request as the last one of its kind to this peer, sent again for lack of an answer."""
        again = self._last_sent.get((to, type(message))) == message.ballot
        self._last_sent[to, type(message)] = message.ballot
        return again

    # ------------------------------------------------------------ requests of peers

    def receive(self, sender: NodeId, number: str, message: TransportRequest) -> int:
        """The number under which ``reply`` answers it."""
        self._request_count += 1
        if not isinstance(message, Commit):
            self._requests[self._request_count] = _PeerRequest(sender, number, message)
        return self._request_count

    def reply(self, request: int, message: TransportReply) -> None:
        if isinstance(message, Promise) and message.accepted is not None and message.accepted.change is not None:
            self._tasks.spawn(self._reply_promise(request, message, message.accepted.change))
            return
        if isinstance(message, Vote) and (waiting := self._requests.get(request)) is not None:
            message = self._complete_vote(message, waiting)
        self._post(request, message)

    def with_epochs(self, promise: Promise, peers: tuple[NodeId, ...]) -> Promise:
        """R4: this node may be the only one to know that another voter's disk was rolled back."""
        context = self._context
        if context.journal.levels.current.active == LOWEST:
            return promise
        return replace(promise, seen=((context.config.me, context.journal.epochs.epoch), *context.peers.epochs.among(peers)))

    def accepted(self, ballot: Ballot, disk_s: float) -> None:
        """The journal took so long for a peer's proposal."""
        for request in self._requests.values():
            if request.message.ballot == ballot:
                request.disk_s = disk_s

    def _complete_vote(self, vote: Vote, request: _PeerRequest) -> Vote:
        """A yes is signed. Every vote says where this node's time went."""
        context = self._context
        signature = context.signer.sign(vote.statement.encode()) if vote.kind is VoteKind.YES else b""
        held_s = context.clock.now() - context.peers.outbox.arrived_at(request.sender, request.number)
        disk_s = request.disk_s if request.disk_s < held_s else held_s  # a repeated prepare came during the write
        return replace(vote, signature=signature, held_ms=round(held_s * 1000, 3), disk_ms=round(disk_s * 1000, 3))

    def refuse_all(self, reason: str) -> None:
        for number, request in list(self._requests.items()):
            self._post(number, refused(request.message, reason))

    async def _reply_promise(self, request: int, message: Promise, change: Change) -> None:
        """V1: say whether this node has the accepted change's objects, and add the small packs."""
        try:
            packs = await self._packs.small(change)
            missing = [pack for pack in await self._context.store.missing(change) if pack.sha256 not in packs]
        except NodeError as error:
            log.error("objects of an accepted change unreadable", repository=self._repository, error=str(error))
            self._post(request, message)  # the promise holds; another node may have the objects
            return
        along = () if change.requests[0].parent else tuple(packs.values())
        self._post(request, replace(message, staged=not missing, packs=along))

    def _post(self, request: int, message: TransportReply) -> None:
        if (waiting := self._requests.pop(request, None)) is not None:
            self._context.peers.outbox.reply(waiting.sender, waiting.number, message)
            if isinstance(waiting.message, Prepare) and not isinstance(message, Promise):
                self._context.report.voted(waiting.sender, waiting.message, message)

    # ------------------------------------------------------------ decisions

    def certificate(self, decision: Decide, voters: Digest) -> Certificate:
        """C4: the peers' votes, this node's own vote, and its signature of the decision."""
        position, ballot, quorum = decision.change.position, decision.ballot, decision.quorum
        signer, incarnation = self._context.signer, self._context.journal.identity.incarnation

        def signed(kind: StatementKind) -> SignedVote:
            statement = Statement(kind, self._repository, voters, quorum, position, ballot, incarnation)
            return SignedVote(signer.node, incarnation, signer.sign(statement.encode()))

        votes = (*decision.votes, signed(StatementKind.YES_CHANGE))
        return Certificate(self._repository, voters, quorum, position, ballot, votes, signed(StatementKind.DECISION))

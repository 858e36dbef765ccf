"""Completes, signs and sends the messages between one replica and the other voters.

The state machine fills in only the fields that it decides. This module adds tiny packs to prepares
and timings to votes, and signs votes and decisions. In a promise, it records whether this node has
the objects of a change in doubt. Messages are sent through ``peers/outbox.py``.

A peer's request is kept here until it is answered. The machine refers to it by a local number.
"""

from dataclasses import dataclass, replace

import structlog

from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.effects import Decide, SendKeepalive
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
from node.protocol.model.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.model.change import Change
from node.protocol.model.ids import Ballot, Digest, NodeId, RepoId
from node.protocol.transit import carried

log = structlog.get_logger()


@dataclass(slots=True)
class _PeerRequest:
    """A peer's request that is not answered yet.
    ``number`` is the request number that the peer assigned."""

    sender: NodeId
    number: str
    message: Claim | Prepare | Abort
    disk_s: float = 0.0
    """How long it took to write the accepted proposal to the journal."""


class Messaging:
    """Sends one replica's requests and replies."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        peers: Peers,
        report: Report,
        repository: RepoId,
        packs: Packs,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._peers = peers
        self._report = report
        self._repository = repository
        self._packs = packs
        self._tasks = tasks
        self._requests: dict[int, _PeerRequest] = {}
        self._request_count = 0
        self._last_sent: dict[tuple[NodeId, type[TransportRequest]], Ballot] = {}
        self._prepare: tuple[Prepare | None, Prepare | None] = (None, None)
        """The prepare that is being sent, before and after ``_complete``."""

    @property
    def owed(self) -> int:
        """The number of requests from peers that are not answered yet."""
        return len(self._requests)

    @property
    def preparing(self) -> list[Change]:
        """The changes that peers have sent, and on which this node has not voted yet."""
        return [
            each.message.change
            for each in self._requests.values()
            if isinstance(each.message, Prepare)
        ]

    # ------------------------------------------------------------ requests from this node

    def send(self, to: NodeId, message: TransportRequest) -> None:
        """Send a request. The machine resends unanswered requests.
        A commit has no reply, so it is not resent."""
        if isinstance(message, Commit):
            self._peers.outbox.send_commit(to, message)
            return
        is_repeat = self._repeats(to, message)
        if not is_repeat:
            self._report.prepares_sent[to] += isinstance(message, Prepare)
        elif not self._peers.may_repeat():
            log.debug(
                "not sent again, the retry budget is spent", peer=to, repository=self._repository
            )
            return
        if isinstance(message, Prepare):
            message = self._complete(message)
            if is_repeat:
                message = replace(message, packs=carried(message.packs, repeat=True))
        self._peers.outbox.send(to, message, message.deadline_s)

    def keep_alive(self, effect: SendKeepalive) -> None:
        self._peers.keepalives.send(effect.to, self._repository, effect.ballot)

    def genuine(self, sender: NodeId, reply: TransportReply) -> bool:
        """Whether a reply may be counted. A yes vote needs a valid signature from its sender."""
        if not isinstance(reply, Vote) or reply.kind is not VoteKind.YES:
            return True
        return self._env.signer.verify(sender, reply.statement.encode(), reply.signature)

    def _complete(self, prepare: Prepare) -> Prepare:
        """Add the tiny packs to a prepare, and list this node as a holder of all objects. All
        peers are sent the same ``Prepare`` instance, so that it is encoded only once."""
        original, completed = self._prepare
        if original is not prepare:
            forks = prepare.change.requests[0].parent
            holders = (self._env.config.me, *prepare.holders)
            # A fork's packs are linked already.
            packs = () if forks else self._storage.store.inline(prepare.change.packs)
            completed = replace(prepare, packs=carried(packs), holders=holders)
            self._prepare = (prepare, completed)
        assert completed is not None
        return completed

    def sent(self) -> None:
        """Drop the cached prepare, whose packs may be large.
        Call this after all messages of one event are sent."""
        self._prepare = (None, None)

    def _repeats(self, to: NodeId, message: Claim | Prepare | Abort) -> bool:
        """Whether this request repeats the last unanswered one of its kind to this peer."""
        again = self._last_sent.get((to, type(message))) == message.ballot
        self._last_sent[to, type(message)] = message.ballot
        return again

    # ------------------------------------------------------------ requests from peers

    def receive(self, sender: NodeId, number: str, message: TransportRequest) -> int:
        """Register a peer's request, and return the local number to pass to ``reply``."""
        self._request_count += 1
        if not isinstance(message, Commit):
            self._requests[self._request_count] = _PeerRequest(sender, number, message)
        return self._request_count

    def reply(self, request: int, message: TransportReply) -> None:
        if (
            isinstance(message, Promise)
            and message.accepted is not None
            and message.accepted.change is not None
            # No coordinator takes over a change whose version is decided (P5).
            and message.accepted.base.version >= message.committed.version
        ):
            self._tasks.spawn(self._reply_promise(request, message, message.accepted.change))
            return
        if isinstance(message, Vote) and request in self._requests:
            message = self._complete_vote(message, self._requests[request])
        self._post(request, message)

    def with_epochs(self, promise: Promise, peers: tuple[NodeId, ...]) -> Promise:
        """Add the voters' epochs to a promise, in case no other node knows that a voter was rolled
        back (R4)."""
        own = (self._env.config.me, self._storage.journal.epochs.epoch)
        return replace(promise, seen=(own, *self._peers.epochs.among(peers)))

    def accepted(self, ballot: Ballot, disk_s: float) -> None:
        """Record how long it took to write a peer's proposal to the journal."""
        for request in self._requests.values():
            if request.message.ballot == ballot:
                request.disk_s = disk_s

    def _complete_vote(self, vote: Vote, request: _PeerRequest) -> Vote:
        """Add this node's timings to a vote, and sign it if it is a yes."""
        signature = b""
        if vote.kind is VoteKind.YES:
            signature = self._env.signer.sign(vote.statement.encode())
        now = self._env.clock.now()
        held_s = now - self._peers.outbox.arrived_at(request.sender, request.number)
        # A duplicate prepare may have arrived during the write.
        disk_s = request.disk_s if request.disk_s < held_s else held_s
        return replace(
            vote,
            signature=signature,
            held_ms=round(held_s * 1000, 3),
            disk_ms=round(disk_s * 1000, 3),
        )

    def refuse_all(self, reason: str) -> None:
        for number, request in list(self._requests.items()):
            self._post(number, refused(request.message, reason))

    async def _reply_promise(self, request: int, message: Promise, change: Change) -> None:
        """Send a promise. It says whether all objects of the accepted change are here, and includes
        its tiny packs while it is in doubt (V1)."""
        try:
            packs = await self._packs.small(change)
            not_stored = await self._storage.store.missing(change)
            missing = [pack for pack in not_stored if pack.sha256 not in packs]
        except NodeError as error:
            log.error(
                "objects of an accepted change unreadable",
                repository=self._repository,
                error=str(error),
            )
            # Send the promise anyway, because another node may have the objects.
            self._post(request, message)
            return
        is_wanted = change.base == message.committed and not change.requests[0].parent
        along = carried(packs.values()) if is_wanted else ()
        self._post(request, replace(message, staged=not missing, packs=along))

    def _post(self, request: int, message: TransportReply) -> None:
        waiting = self._requests.pop(request, None)
        if waiting is not None:
            self._peers.outbox.reply(waiting.sender, waiting.number, message)
            if isinstance(waiting.message, Prepare) and not isinstance(message, Promise):
                self._report.voted(waiting.sender, waiting.message, message)

    # ------------------------------------------------------------ decisions

    def certificate(self, decision: Decide, voters: Digest) -> Certificate:
        """Build a certificate from the peers' votes, this node's own vote, and its signature of the
        decision (C4)."""
        position = decision.change.position
        ballot = decision.ballot
        quorum = decision.quorum
        signer = self._env.signer
        incarnation = self._storage.journal.identity.incarnation

        def signed(kind: StatementKind) -> SignedVote:
            statement = Statement(
                kind=kind,
                repository=self._repository,
                voters=voters,
                quorum=quorum,
                position=position,
                ballot=ballot,
                incarnation=incarnation,
            )
            return SignedVote(signer.node, incarnation, signer.sign(statement.encode()))

        votes = (*decision.votes, signed(StatementKind.YES_CHANGE))
        return Certificate(
            repository=self._repository,
            voters=voters,
            quorum=quorum,
            position=position,
            ballot=ballot,
            votes=votes,
            decision=signed(StatementKind.DECISION),
        )

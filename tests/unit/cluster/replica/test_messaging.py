"""Tests the messages that a replica exchanges with the other voters. The node is a stub."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from node.cluster.replica.messaging import Messaging
from node.cluster.replica.transactions.report import Report
from node.protocol.effects import Decide
from node.protocol.messages import InlinePack, TransportReply, TransportRequest, Vote
from node.protocol.model.certificate import SignedVote
from node.protocol.model.ids import NodeId
from tests.simulation.scenarios.values import REPOSITORY, genuine, pack, sign
from tests.support.machine_harness import abort, claim, prepare, refused, vote
from tests.support.values.machines import VOTERS, A, B, C, ballot, change

SMALL = InlinePack(pack("t1").sha256, b"pack", b"index")


class Node:
    """A stub node context for ``Messaging``. It records the sent messages."""

    def __init__(self) -> None:
        self.sent: list[tuple[NodeId, TransportRequest]] = []
        self.replies: list[tuple[NodeId, str, TransportReply]] = []
        self.budget = 1
        outbox = SimpleNamespace(
            send=lambda to, message, wait_s: self.sent.append((to, message)),
            reply=lambda to, number, message: self.replies.append((to, number, message)),
            arrived_at=lambda sender, number: 10.0,
        )
        parts = SimpleNamespace(
            config=SimpleNamespace(me=A, prepare_timeout_s=2.0),
            signer=SimpleNamespace(node=A, sign=lambda message: sign(A, message), verify=genuine),
            store=SimpleNamespace(inline=lambda packs: (SMALL,) if packs else ()),
            journal=SimpleNamespace(identity=SimpleNamespace(incarnation=1)),
            clock=SimpleNamespace(now=lambda: 10.007),
        )
        peers = SimpleNamespace(outbox=outbox, may_repeat=self._may_repeat)
        self.messages = Messaging(parts, parts, peers, Report(), REPOSITORY, packs=None, tasks=None)

    def _may_repeat(self) -> bool:
        self.budget -= 1
        return self.budget >= 0


@pytest.fixture
def node() -> Node:
    return Node()


def signed(yes: Vote, node: NodeId) -> Vote:
    return replace(yes, signature=sign(node, yes.statement.encode()))


def test_the_small_packs_of_a_prepare_are_loaded_once_for_all_peers(node: Node) -> None:
    bare = prepare(change("t1", packed=True))
    for peer in (B, C):
        node.messages.send(peer, bare)
    (_, first), (_, second) = node.sent
    assert first is second
    assert first == replace(bare, packs=(SMALL,), holders=(A, *bare.holders))
    node.messages.sent()
    node.messages.send(B, bare)
    assert node.sent[-1][1] is not first, "its packs are not kept"


def test_only_retransmissions_use_the_retry_budget(node: Node) -> None:
    for message in (claim(1), claim(1), claim(1), abort(), claim(2)):
        node.messages.send(B, message)
    assert [message for _, message in node.sent] == [claim(1), claim(1), abort(), claim(2)]


def test_a_yes_vote_counts_only_with_the_signature_of_its_sender(node: Node) -> None:
    yes = vote(change("t1"))
    assert node.messages.genuine(B, signed(yes, B))
    assert not node.messages.genuine(B, signed(yes, C))
    assert not node.messages.genuine(B, replace(signed(yes, B), quorum=3))
    assert node.messages.genuine(B, refused(1, 1, 2, C))


def test_a_prepare_is_answered_only_once_and_a_yes_vote_is_signed(node: Node) -> None:
    request = node.messages.receive(B, "7", prepare(change("t1")))
    assert node.messages.owed == 1
    yes = vote(change("t1"))
    node.messages.accepted(yes.ballot, 0.005)
    node.messages.reply(request, yes)
    node.messages.reply(request, yes)
    node.messages.refuse_all("stopping")
    assert node.replies == [(B, "7", replace(signed(yes, A), held_ms=7.0, disk_ms=5.0))]
    assert node.messages.owed == 0


def test_a_certificate_is_valid_only_with_a_quorum_of_signed_votes(node: Node) -> None:
    yes = SignedVote(B, 1, signed(vote(change("t1")), B).signature)
    alone, both = (Decide(change("t1"), ballot(1), 2, votes) for votes in ((), (yes,)))
    assert node.messages.certificate(alone, VOTERS.digest).flaw(VOTERS, genuine)
    assert node.messages.certificate(both, VOTERS.digest).flaw(VOTERS, genuine) is None

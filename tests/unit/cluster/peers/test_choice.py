"""The node that acts is the one that 0.10.0 chooses, among the nodes that count as alive."""

from hashlib import sha256
from unittest.mock import Mock

import pytest

from node.cluster.peers.choice import (
    Alive,
    acting_order,
    as_forwarded,
    as_preferred_writer,
    by_name,
    is_chosen,
)
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import preferred
from node.records.access.records import ACCESS_REPOSITORY

NODES = DOWN, SLOW, REJOINING, WELL, LAST = [NodeId(f"node-{number}") for number in range(1, 6)]


def view_of(me: NodeId) -> Mock:
    peers = Mock(others=frozenset(NODES) - {me})
    peers.nodes.me = me
    peers.heartbeats.unanswering = {DOWN}
    peers.silent = {DOWN, SLOW}
    peers.suspected = {DOWN, SLOW, REJOINING}
    return peers


@pytest.mark.parametrize(
    ("alive", "first"),
    [(Alive.VOTES, WELL), (Alive.ANSWERS_QUERIES, REJOINING), (Alive.ANSWERS_HEARTBEATS, SLOW)],
)
def test_work_is_left_only_to_a_peer_that_is_alive_enough(alive: Alive, first: NodeId) -> None:
    assert acting_order(view_of(LAST), by_name, alive=alive)[0] == first


def test_a_node_that_is_no_candidate_does_not_act_although_all_candidates_are_absent() -> None:
    assert not is_chosen(view_of(WELL), among=[DOWN, SLOW])


def test_the_orders_are_those_of_the_previous_release() -> None:
    peers = view_of(WELL)
    peers.suspected = set()
    voters = VoterSet.of(NODES)
    assert acting_order(peers)[0] == preferred(ACCESS_REPOSITORY.key, voters, NODES)
    for repository in (RepoId(f"acme/r{number}") for number in range(20)):
        writer = acting_order(peers, as_preferred_writer(repository))[0]
        assert writer == preferred(repository, voters, NODES)
        digests = {sha256(f"{node} {repository}".encode()).digest(): node for node in NODES}
        assert acting_order(peers, as_forwarded(repository))[0] == digests[min(digests)]

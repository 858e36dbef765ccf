"""Tests which envelope versions a node sends and accepts during an upgrade."""

import json

import pytest

from broker.codec import EnvelopeRefused
from node.common.ports.journal import LevelState
from node.protocol.levels import FINAL, HIGHEST, INITIAL, Levels
from node.protocol.messages import Ping
from tests.support.values.broker import claim, codec, keyrings, tag_all

RINGS = keyrings("node-1", "node-2")


def pair(first, second):
    return codec("node-1", RINGS, levels=LevelState(first)), codec(
        "node-2", RINGS, levels=LevelState(second)
    )


def sealed(sender, *messages):
    return next(sender.seal_all("node-2", tag_all(*messages))).data


@pytest.mark.parametrize("levels", [(INITIAL, FINAL), (FINAL, INITIAL)])
def test_nodes_at_different_levels_exchange_only_heartbeats(levels):
    sender, receiver = pair(*levels)
    assert receiver.open(sealed(sender, Ping())).messages
    with pytest.raises(EnvelopeRefused, match="node-1"):
        receiver.open(sealed(sender, Ping(), claim()))
    assert receiver.refused == {"wrong version": 1}


def test_an_upgrading_node_sends_old_envelopes_until_it_receives_a_new_one():
    sender, receiver = pair(FINAL, Levels(HIGHEST, HIGHEST))
    assert json.loads(sealed(receiver, claim()))["v"] == 11
    receiver.open(sealed(sender, claim()))
    assert json.loads(sealed(receiver, claim()))["v"] == 12

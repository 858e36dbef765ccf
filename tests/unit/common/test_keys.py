"""Which keys are accepted for which signatures."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from broker.codec import EnvelopeRefused
from node.common.crypto.keys import Keyring, public_text
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import Ping
from node.protocol.model.times import Now
from node.records.access.credentials import operators
from node.service.cluster.nodes import NodeUpdate
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.values.broker import codec


def test_a_retired_key_is_valid_only_for_history() -> None:
    """A stolen retired key cannot be used to impersonate its node or an operator."""
    own, old, new = (Ed25519PrivateKey.generate() for _ in range(3))
    ring = Keyring(A, own, {A: [public_text(own)], B: [public_text(new)]}, {B: [public_text(old)]})
    thief = Keyring(B, old, {B: [public_text(old)]})
    with pytest.raises(EnvelopeRefused, match="bad signature"):
        codec(A, {A: ring}).open(codec(B, {B: thief}).seal(A, TaggedMessage("1", Ping())).data)
    assert not operators.credential(
        operators.secret("test", B, 0, thief.sign), "test", B, Now.exactly(0), ring.verify
    ).operator
    assert ring.verify_history(B, b"a vote of last year", thief.sign(b"a vote of last year"))


@simulated
async def test_a_node_that_lost_its_disk_accepts_history_signed_with_a_retired_key() -> None:
    async with InProcessCluster() as cluster:
        await cluster.create(B)
        for number in range(5):
            await cluster.push(B, number + 1, number)
        await cluster.settle(2)
        key = Ed25519PrivateKey.generate()
        await cluster[B].crash()
        public = {each.id: each.public_keys for each in cluster.members} | {B: (public_text(key),)}
        cluster.signers[B] = Keyring(B, key, public)
        cluster.members = tuple(
            each.model_copy(update={"public_keys": public[each.id]}) for each in cluster.members
        )
        await cluster[B].start()
        await cluster[A].service.nodes.update("ada", B, NodeUpdate(public_key=public_text(key)))
        await cluster.settle(2)
        await cluster[C].crash()
        cluster[C].wipe()
        await cluster[C].start()
        await cluster.settle(30)
        assert cluster[C].runtime.nodes.records[B].retired_keys
        assert len(await cluster.positions()) == 1
        history = await cluster[C].journal.history(NAME.key, 0, 9)
        assert [entry.certificate is not None for entry in history] == [True] * 6

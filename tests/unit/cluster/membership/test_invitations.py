"""Invitations, and the file that stores the node list."""

import asyncio

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace

from node.common.crypto.invitations import InvitationText
from node.common.crypto.keys import KeyRefused, public_text
from node.common.ports.errors import ReadUnavailable
from node.protocol.levels import HIGHEST
from node.records.access.records import RecordRefused
from node.records.catalog import node_edits
from node.records.catalog.node_edits import NodeChangeRefused
from node.records.catalog.nodes import NodeList, NodeRecord
from node.service.cluster.nodes import INVITATION_S, PlacementUpdate
from node.storage.node_list import DiskFolder, load_nodes
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated

RECORD = NodeRecord("http://127.0.0.1:3002")
KEY = Ed25519PrivateKey.generate()
OTHER = Ed25519PrivateKey.generate()


async def invited(box):
    invitation = InvitationText.parse((await box.service.nodes.invite("operator", B, RECORD))[0])
    return invitation, invitation.request(public_text(KEY), HIGHEST, box.clock.wall_ms())


async def test_an_invitation_shares_the_keys_with_only_one_machine(tmp_path):
    secret = "the key of webhooks"
    (tmp_path / "hooks").write_text(secret)
    broker = "amqp://node-1:private@127.0.0.1/gitquorum"
    async with InProcessCluster(
        (A,), access="tokens", hook_key=tmp_path / "hooks", sweep_days=30, amqp_url=broker
    ) as cluster:
        nodes = cluster[A].service.nodes
        invitation, request = await invited(cluster[A])
        for _ in range(2):
            sealed = await nodes.join(request)
        welcome = invitation.open(request, sealed, KEY)
        assert welcome.files["hook.key"] == secret.encode()
        assert welcome.settings["sweep_days"] == 30
        assert "private" not in welcome.settings["amqp_url"]
        assert b"sweep_days" not in sealed
        with pytest.raises(KeyRefused, match="not signed"):
            invitation.open(request, welcome.seal(request, OTHER.sign), KEY)
        with pytest.raises(NodeChangeRefused, match="in use"):
            await nodes.join(invitation.request(public_text(OTHER), HIGHEST, request.at_ms))
        assert B in cluster[A].runtime.nodes
        await nodes.remove("operator", B)
        assert B not in cluster[A].runtime.nodes


@pytest.mark.parametrize("flaw", ["expired", "revoked", "replaced", "altered", "too old"])
@simulated
async def test_an_invalid_join_request_adds_no_node(flaw):
    async with InProcessCluster((A,), access="tokens") as cluster:
        nodes = cluster[A].service.nodes
        invitation, request = await invited(cluster[A])
        match flaw:
            case "expired":
                cluster[A].clock.ahead_ms = 1000 * (INVITATION_S + 2)
            case "revoked":
                await nodes.remove("operator", B)
            case "replaced":
                await invited(cluster[A])
            case "altered":
                request = replace(request, public_key=public_text(OTHER))
            case "too old":
                request = invitation.request(request.public_key, 1, request.at_ms)
        with pytest.raises(
            NodeChangeRefused, match=flaw if flaw == "too old" else "the invitation"
        ):
            await nodes.join(request)
        assert cluster[A].runtime.nodes.members == (A,)


@simulated
async def test_inviting_a_node_on_another_machine_requires_tls():
    async with InProcessCluster((A,), access="tokens") as cluster:
        with pytest.raises(RecordRefused, match="without TLS"):
            await cluster[A].service.nodes.invite("operator", B, NodeRecord("http://git2.invalid"))


async def replacement(box, node, key, *sources):
    text, _ = await box.service.nodes.invite_replacement(node, sources)
    invitation = InvitationText.parse(text)
    return invitation, invitation.request(public_text(key), HIGHEST, box.clock.wall_ms())


@simulated
async def test_only_a_silent_node_is_replaced_and_only_by_one_machine():
    async with InProcessCluster(access="tokens", replicas=3) as cluster:
        await cluster[A].service.nodes.set_placement("operator", PlacementUpdate(replicas=3))
        with pytest.raises(NodeChangeRefused, match="is running"):
            await replacement(cluster[A], C, KEY)
        await cluster[C].crash()
        await cluster.settle(10)
        invitation, request = await replacement(cluster[A], C, KEY)
        await cluster[C].start()
        with pytest.raises(NodeChangeRefused, match="is running"):
            await cluster[A].service.nodes.join(request)
        await cluster[C].crash()
        await cluster.settle(10)
        for _ in range(2):
            await cluster[A].service.nodes.join(
                invitation.request(public_text(KEY), HIGHEST, cluster[A].clock.wall_ms())
            )
        with pytest.raises(NodeChangeRefused, match="node replace node-3"):
            await cluster[A].service.nodes.join(
                invitation.request(public_text(OTHER), HIGHEST, cluster[A].clock.wall_ms())
            )
        await cluster.settle(10)
        assert cluster[B].runtime.nodes.public_keys[C] == (public_text(KEY),)


@simulated
async def test_keys_that_are_replaced_without_a_majority_outlast_a_newer_list():
    """Tests I8."""
    async with InProcessCluster(access="tokens", replicas=3) as cluster:
        await cluster[A].service.nodes.set_placement("operator", PlacementUpdate(replicas=3))
        nodes = cluster[A].runtime.nodes
        before = cluster[A].runtime.nodes.current
        for node in (B, C):
            await cluster[node].crash()
        await cluster.settle(10)
        with pytest.raises(ReadUnavailable):
            await replacement(cluster[A], B, KEY)
        invited_ = [
            await replacement(cluster[A], node, key, A) for node, key in ((B, KEY), (C, OTHER))
        ]
        assert [invitation.sources for invitation, _ in invited_] == [(A,), (A,)]
        await asyncio.gather(*(cluster[A].service.nodes.join(request) for _, request in invited_))
        await nodes.adopt(replace(before, version=before.version + 9, read_replicas=2))
        assert nodes.public_keys[B] == (public_text(KEY),)
        assert nodes.public_keys[C] == (public_text(OTHER),)
        assert nodes.current.read_replicas == 2
        assert nodes.version == before.version + 10
        removed = node_edits.remove(
            replace(before, nodes={**before.nodes, C: replace(before.nodes[C], state="gone")}), C
        )
        assert before.with_new_keys_of(removed).having("removed") == (C,)


def test_a_truncated_invitation_is_refused_with_an_explanation():
    text = InvitationText(B, RECORD.url, (public_text(KEY),)).encode()
    for length in range(len(text)):
        with pytest.raises(KeyRefused, match="copy all of it"):
            InvitationText.parse(text[:length])


async def test_a_damaged_node_list_is_ignored(tmp_path):
    nodes = NodeList(3, {B: RECORD}, (B,))
    await DiskFolder.of_data(tmp_path).save_nodes(nodes)
    assert load_nodes(tmp_path) == nodes
    whole = (tmp_path / "nodes.json").read_bytes()
    for damaged in (whole[:50], whole.replace(b'"version":3', b'"version":7')):
        (tmp_path / "nodes.json").write_bytes(damaged)
        assert load_nodes(tmp_path) is None

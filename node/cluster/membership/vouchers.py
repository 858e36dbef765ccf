"""Vouchers let a node prove its membership to a peer that has forgotten the node (I6).

If a founder is restored from a backup taken before other nodes joined, it refuses their heartbeats
and would serve alone. However, it can still verify its own signature. Each node therefore signs a
voucher for every member missing from its ``members`` setting. That member presents the voucher
whenever the signer stops answering its heartbeats.

Vouchers hold no secret. They are sent without envelopes or mutual TLS, because the signer has
forgotten the member's key.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import msgspec

from node.cluster.peers.founding import ShowVoucher
from node.cluster.replica.parts import ClusterView, Environment
from node.common.jobs import Periodic
from node.common.ports.errors import StorageError, TransportError
from node.protocol.model.ids import NodeId
from node.protocol.recovery.founding import Founders
from node.protocol.unset import UNSET, Unset
from node.records.catalog.nodes import NodeRecord

SIGNATURE_BYTES = 64
FORGOTTEN = "it has signed a growth of the cluster that its data does not show"


class Voucher(msgspec.Struct, frozen=True):
    """States that ``node`` belongs to the cluster of these ``founders``.
    The recipient replies with a voucher of its own."""

    founders: Founders
    node: NodeId
    url: str = ""
    public_keys: tuple[str, ...] = ()
    joining_in: int = 0
    """The version of the node list when the voucher was issued, if ``node`` was still joining. A
    cancelled join leaves no trace, so the voucher proves a rollback only if the issuer's list is
    now older than this version."""


class Vouchers:
    """Signs, presents and checks vouchers.
    ``rolled_back`` must fence this node and return whether the rejoin flag is saved."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        rolled_back: Callable[[str], Awaitable[bool]],
        show: ShowVoucher | None,
    ) -> None:
        self._env = env
        self._cluster = cluster
        self._identity = cluster.peers.identity
        self._rolled_back = rolled_back
        self._show = show
        self._signed: dict[NodeId, tuple[Voucher, bytes]] = {}
        self.job = Periodic(
            "vouchers",
            self._round,
            every_s=lambda: 0 if self._has_work() else inf,
            woken_by=self._identity.changed,
            gather_s=env.config.heartbeat_s,
            only_if=self._has_work,
        )

    def issue(self, peer: NodeId) -> bytes | Unset:
        """Returns a voucher for the heartbeat reply. A peer needs one only if a disk rollback could
        make this node forget it.

        A joining node gets a voucher too, so that the voucher is in place before the node becomes
        active.
        """
        nodes = self._cluster.nodes
        founders = nodes.current.founders
        # A founder can also forget a peer that was added to ``members`` later, because settings can
        # be rolled back too.
        survives_rollback = peer in founders or self._env.config.me not in founders
        remembered = nodes.configured(peer) and survives_rollback
        if remembered or nodes.state(peer) in (None, "removed") or not self._identity.founders:
            return UNSET
        record = nodes.records[peer]
        joining_in = nodes.version if nodes.state(peer) == "joining" else 0
        return self._seal(
            Voucher(self._identity.founders, peer, record.url, record.public_keys, joining_in)
        )

    async def check(self, sealed: bytes) -> bytes | None:
        """Handles a voucher from an unauthenticated sender.
        Returns ``None`` unless this node signed the voucher."""
        me = self._env.config.me
        voucher = self._open(me, sealed)
        if voucher is None or voucher.node == me:
            return None
        nodes = self._cluster.nodes
        cancelled_join = 0 < voucher.joining_in <= nodes.version
        if voucher.node not in nodes.records and not cancelled_join:
            now = self._env.clock.now()
            same_cluster = await self._identity.compare(voucher.node, voucher.founders, now)
            if same_cluster and await self._rolled_back(FORGOTTEN):
                nodes.trust(voucher.node, NodeRecord(voucher.url, voucher.public_keys))
        return self._seal(Voucher(self._identity.founders, me))

    def _has_work(self) -> bool:
        return bool(self._show and (self._identity.vouchers or self._identity.problem))

    async def _round(self) -> None:
        """Presents a stored voucher to each issuer that stops answering heartbeats.
        Also retries saving the identity."""
        if self._identity.problem:
            await self._identity.save()
        if self._cluster.nodes.state(self._env.config.me) != "joining":
            peers = self._cluster.peers
            unheard = peers.others.difference(peers.heartbeats.heard)
            issuers = sorted(unheard.intersection(self._identity.vouchers))
            await asyncio.gather(*map(self._remind, issuers))

    async def _remind(self, peer: NodeId) -> None:
        assert self._show is not None
        with suppress(TransportError, StorageError, TimeoutError):
            async with asyncio.timeout(self._env.config.suspect_after_s):
                sealed = await self._show(peer, self._identity.vouchers[peer])
            answer = self._open(peer, sealed)
            if answer is not None and answer.node == peer:
                await self._identity.compare(peer, answer.founders, self._env.clock.now())
                self._cluster.peers.doubt(peer)

    def _seal(self, voucher: Voucher) -> bytes:
        if voucher.node not in self._signed or self._signed[voucher.node][0] != voucher:
            content = msgspec.json.encode(voucher)
            signature = self._env.signer.sign(self._statement(content))
            self._signed[voucher.node] = (voucher, signature + content)
        return self._signed[voucher.node][1]

    def _open(self, issuer: NodeId, sealed: bytes) -> Voucher | None:
        signature = sealed[:SIGNATURE_BYTES]
        content = sealed[SIGNATURE_BYTES:]
        if not self._env.signer.verify(issuer, self._statement(content), signature):
            return None
        return msgspec.json.decode(content, type=Voucher)

    def _statement(self, content: bytes) -> bytes:
        return b"gitquorum-voucher-v1\n%b\n%b" % (self._env.config.cluster.encode(), content)

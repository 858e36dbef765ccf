"""Reads and writes the list of nodes in ``gitquorum/access``, and makes the automatic changes to
that list.

The first active node that is alive makes these changes. It activates nodes that join or return, and
marks silent nodes as gone. Two nodes may safely do this at once, because the states are only hints
for placing copies. Each node publishes its own keys.
"""

from collections.abc import Callable, Mapping
from functools import partial
from math import inf
from typing import Protocol

import structlog
from msgspec.structs import replace

from node.cluster.peers.catalog import Edit
from node.cluster.peers.choice import Alive, by_name, is_chosen
from node.cluster.peers.fan_out import ask_each
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.transfer.moves import Transfers
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError
from node.protocol.features import Feature
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import Reason
from node.protocol.recovery.epochs import MemberState
from node.records.access.records import SYSTEM, RecordRefused
from node.records.catalog import node_edits
from node.records.catalog.node_edits import NodeChangeRefused
from node.records.catalog.nodes import (
    LIST_BYTES_MAX,
    NODES_KEY,
    NodeList,
    decode_nodes,
    encode_nodes,
)
from node.records.catalog.repositories import Lists

ANSWER_S = 2.0
CHECK_S = 5.0
GROWING_CHECK_S = 0.5
UPDATE_ERRORS = (NodeError, NodeChangeRefused, RecordRefused)

log = structlog.get_logger()


class Writer(Protocol):
    """Writes the lists. ``service/records/writer.py``, in a higher layer, implements it."""

    async def update(self, actor: str, edit: Edit) -> None: ...


class NodeListKeeper:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        writer: Writer,
    ) -> None:
        self._env = env
        self._fence = storage.fence
        self._levels = storage.journal.levels
        self._transfers = transfers
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._writer = writer
        self._silent_since: dict[NodeId, float] = {}
        self._blob = b""
        self.job: Periodic = Periodic(
            "node_list",
            self._round,
            first_s=0,
            every_s=self._pause_s,
            expected=UPDATE_ERRORS,
            on_error=lambda error: log_new_failure(self.job, error),
        )

    def on_nodes_changed(self) -> None:
        self.job.wake()

    def on_lists_changed(self) -> None:
        blob = self._cluster.catalog.lists.cluster.get(NODES_KEY, b"")
        if blob != self._blob:
            self._blob = blob
            self.job.wake()

    async def refresh(self) -> None:
        """Loads the list, including every change that was acknowledged before this call.
        Raises ``NodeError``."""
        await self._cluster.catalog.refresh()
        await self._adopt()

    async def change(self, actor: str, edit: Callable[[NodeList], NodeList]) -> None:
        """Edits the list by compare-and-set, so ``edit`` may run several times.
        Raises ``NodeError`` or ``edit``'s errors."""

        def write(lists: Lists) -> Mapping[str, bytes]:
            self._cluster.catalog.require_complete()
            # After an operator has accepted a loss of history, the stored list may be older than
            # the list learned from peers.
            stored = decode_nodes(lists.cluster.get(NODES_KEY, b""))
            before = self._nodes.current if self._nodes.current.supersedes(stored) else stored
            after = edit(before)
            if self._levels.current.allows(Feature.FORMER_REPLICAS):
                after = node_edits.with_former_replicas(before, after)
            if after == stored:
                return {}
            blob = encode_nodes(replace(after, version=max(before.version, stored.version) + 1))
            if len(blob) > LIST_BYTES_MAX:
                raise NodeChangeRefused(
                    f"the list of nodes is full: it can have {LIST_BYTES_MAX} bytes"
                )
            return {NODES_KEY: blob}

        await self._writer.update(actor, write)
        await self._adopt()

    async def _adopt(self) -> None:
        if self._blob:
            await self._nodes.adopt(decode_nodes(self._blob))

    async def survey(self) -> dict[NodeId, Pong]:
        """Pings all peers now, and returns the replies. Peers that do not answer are omitted."""
        peers = self._cluster.peers
        replies = await ask_each(
            self._nodes.others,
            lambda peer: peers.request(peer, peers.heartbeats.ping(peer), timeout_s=ANSWER_S),
        )
        return replies.by_node

    def obstacle(self, node: NodeId, pongs: Mapping[NodeId, Pong]) -> str:
        """Returns why a peer cannot accept repositories, or an empty string."""
        pong = pongs.get(node)
        if pong is None:
            reasons = {each.node: each.reason for each in self._cluster.peers.states()}
            reason = reasons.get(node)
            return Reason.UNREACHABLE.worded(f"unreachable ({reason})" if reason else "unreachable")
        if pong.member_record is not None and pong.member_record.state is not MemberState.MEMBER:
            return f"it is {pong.member_record.state.value}"
        if self._nodes.state(node) not in ("joining", "gone"):
            return ""
        for peer in self._nodes.current.having("active", "draining"):
            other = pongs.get(peer)
            if other is not None and (node in other.unheard or node not in other.members):
                return Reason.UNREACHABLE.worded(f"{peer} cannot reach it")
            if (other is not None or peer == self._env.config.me) and peer in pong.unheard:
                return Reason.UNREACHABLE.worded(f"it cannot reach {peer}")
        return ""

    # ------------------------------------------------------------ without an operator

    async def _round(self) -> None:
        await self._adopt()
        if self._cluster.catalog.complete and not self._fence.refusal:
            await self._check_peers()
            await self._publish_keys()

    def _pause_s(self) -> float:
        if not self._nodes.from_list:
            return inf
        current = self._nodes.current
        is_growing = current.having("joining") or current.former_replicas
        return GROWING_CHECK_S if is_growing else CHECK_S

    async def _check_peers(self) -> None:
        current = self._nodes.current
        now = self._env.clock.now()
        heard = self._cluster.peers.heartbeats.heard
        # No node is marked as gone if all peers, or all nodes in its region, are silent. That
        # suggests a network partition.
        reached = (
            {current.region_of(node) for node in (*heard, self._env.config.me)} if heard else ()
        )
        silent = {
            node
            for node in self._nodes.others
            if node not in heard and current.region_of(node) in reached
        }
        self._silent_since = {node: self._silent_since.get(node, now) for node in silent}

        active = current.within(current.home, "active")
        if not is_chosen(self._cluster.peers, by_name, active, Alive.ANSWERS_QUERIES):
            return
        for node in current.having("joining", "gone"):
            if node in heard and not self.obstacle(node, await self.survey()):
                await self.change(SYSTEM, partial(node_edits.activate, node=node))
        for node, since in sorted(self._silent_since.items()):
            edit = partial(node_edits.mark_gone, node=node)
            overdue = now - since >= self._env.config.replace_after_s > 0
            if overdue and edit(self._nodes.current) != self._nodes.current:
                pongs = await self.survey()
                if all(node in pong.unheard for pong in pongs.values()):
                    await self.change(SYSTEM, edit)
                    log.warning("node marked as gone", peer=node)
        if current.former_replicas and self._has_all_voters(current):
            edit = partial(node_edits.without_former_replicas, version=current.version)
            await self.change(SYSTEM, edit)

    def _has_all_voters(self, nodes: NodeList) -> bool:
        """Whether the nodes report that every repository has the voters that this list wants."""
        told = {node: pong.progress for node, pong in self._cluster.peers.pongs.items()}
        told[self._env.config.me] = self._transfers.progress
        for report in map(told.get, nodes.having("active", "draining")):
            if report is None or report.version != nodes.version:
                return False
            # A node does not count the moves of the repositories that it has yet to restore.
            if report.incoming or report.under_replicated:
                return False
        gone = (nodes.within(region, "gone") for region in nodes.former_replicas)
        return not any(map(self._nodes.may_hold_all, gone))

    async def _publish_keys(self) -> None:
        """Copies this node's rotated keys from ``members`` to the node list, because some peers'
        settings omit this node. Also commits the keys that were replaced while there was no
        majority (I8)."""
        me = self._env.config.me
        listed = self._nodes.current.nodes.get(me)
        own = self._nodes.records[me]
        if listed is not None and listed.public_keys:
            wanted = replace(own, url=listed.url)

            def publish(now: NodeList) -> NodeList:
                return node_edits.update(now, me, wanted) if now.nodes.get(me) == listed else now

            if listed != wanted:
                await self.change(SYSTEM, publish)
                return

        if self._blob:
            stored = decode_nodes(self._blob)
            if stored.with_new_keys_of(self._nodes.current) != stored:
                await self.change(SYSTEM, lambda now: now.with_new_keys_of(self._nodes.current))


def log_new_failure(job: Periodic, error: Exception) -> None:
    if str(error) != job.last_error:
        log.warning("list of nodes not updated", reason=str(error))

"""Lets a new machine take over the name and the address of a lost node, with a key of its own (I8).

The invitation is kept only in this process, because a cluster that needs one may have no majority
to store it.
"""

from dataclasses import dataclass
from functools import partial

import structlog
from msgspec.structs import replace

from node.cluster.membership.node_list import NodeListKeeper
from node.cluster.peers.nodes import Nodes
from node.common.crypto.invitations import JoinRequest
from node.common.ports.errors import NodeError
from node.common.ports.system import Clock
from node.protocol.model.ids import NodeId
from node.records.catalog import node_edits
from node.records.catalog.node_edits import NodeChangeRefused

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Invitation:
    public_key: str
    replaces: tuple[str, ...]
    """The lost node's keys. Once they are retired, the invitation is spent."""
    expires_at: float
    accepts_loss: bool


class Replacements:
    """The open invitations for lost members. There is at most one for each."""

    def __init__(self, clock: Clock, nodes: Nodes, keeper: NodeListKeeper) -> None:
        self._clock = clock
        self._nodes = nodes
        self._keeper = keeper
        self._invitations: dict[NodeId, _Invitation] = {}

    async def invite(
        self, node: NodeId, public_key: str, valid_s: float, *, accepts_loss: bool
    ) -> None:
        await self._check_lost(node)
        keys = self._nodes.records[node].public_keys
        self._invitations[node] = _Invitation(
            public_key, keys, self._clock.now() + valid_s, accepts_loss
        )

    def admits(self, request: JoinRequest) -> bool:
        """Whether the request has a valid invitation.
        The machine that has redeemed it may do so again."""
        node = NodeId(request.node_id)
        invitation = self._invitations.get(node)
        if invitation is None or self._clock.now() >= invitation.expires_at:
            return False
        keys = self._nodes.records[node].public_keys
        unspent = keys in (invitation.replaces, (request.public_key,))
        return unspent and request.signed_by(invitation.public_key)

    async def redeem(self, request: JoinRequest) -> None:
        """Retires the lost node's keys in favor of the requester's.
        Raises ``NodeChangeRefused`` or ``NodeError``."""
        node = NodeId(request.node_id)
        invitation = self._invitations[node]
        if self._nodes.records[node].public_keys == (request.public_key,):
            return
        await self._check_lost(node)
        edit = partial(
            node_edits.replace_keys, node=node, key=request.public_key, former=invitation.replaces
        )
        try:
            await self._keeper.refresh()
            await self._keeper.change(f"operator/{node}", edit)
        except NodeError:
            if not invitation.accepts_loss:
                raise
            # Another list may be adopted first.
            while self._nodes.current.nodes[node].public_keys != (request.public_key,):
                edited = edit(self._nodes.current)
                await self._nodes.adopt(replace(edited, version=self._nodes.version + 1))
        log.warning("node replaced", peer=node)

    async def _check_lost(self, node: NodeId) -> None:
        if node_edits.member(self._nodes.current, node).state == "joining":
            raise NodeChangeRefused(
                f"{node} is still joining; to cancel the join: gitquorum node remove {node}"
            )
        pongs = await self._keeper.survey()
        reached = (node in pong.members and node not in pong.unheard for pong in pongs.values())
        if node == self._nodes.me or node in pongs or any(reached):
            raise NodeChangeRefused(
                f"{node} is running; only a node that is switched off for good can be replaced"
            )

"""Lets a command on another member's machine show and change this node's shared keys
(``crypto/key_exchange.py``)."""

import asyncio
from dataclasses import dataclass

import msgspec
import structlog

from node.cluster.membership.node_list import NodeListKeeper
from node.cluster.peers.nodes import Nodes
from node.common.crypto.key_exchange import Address, KeyAnswer, KeyRequest
from node.common.crypto.key_files import state_of
from node.common.crypto.keys import KeyRefused, decrypt, public_text, read_private
from node.common.crypto.shared_keys import KeyChange
from node.common.ports.system import Signer
from node.config import Config
from node.config.keys import key_files
from node.protocol.model.ids import NodeId

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class SharedKeyService:
    """Answers key requests from members.
    Before each answer, it refreshes the node list from a majority."""

    config: Config
    nodes: Nodes
    signer: Signer
    keeper: NodeListKeeper

    async def exchange(self, request: KeyRequest) -> bytes:
        """Returns a sealed ``KeyAnswer``.
        Raises ``KeyRefused``, or ``NodeError`` if no majority is reachable."""
        self._check(request)  # refuse a non-member here, before any peer is contacted
        await self.keeper.refresh()
        self._check(request)  # the refreshed node list may show that the sender was removed
        members = {
            str(node): Address(url, self.nodes.records[node].public_keys)
            for node, url in self.nodes.urls.items()
        }
        answer = await asyncio.to_thread(self._answer, request, members)
        return answer.seal(request, self.signer.sign)

    def _check(self, request: KeyRequest) -> None:
        sender = NodeId(request.sender)
        if sender not in self.nodes.members or not self.signer.verify(
            sender, request.statement, request.signature
        ):
            raise KeyRefused("the request is not signed by a member of this cluster")
        if request.recipient != self.config.me:
            raise KeyRefused(f"the request reached {self.config.me}, but is meant for another node")

    def _answer(self, request: KeyRequest, members: dict[str, Address]) -> KeyAnswer:
        files = key_files(self.config)
        private = read_private(self.config.private_key)
        if request.change:
            try:
                change = msgspec.json.decode(decrypt(request.change, private), type=KeyChange)
            except msgspec.DecodeError as error:
                raise KeyRefused(
                    "cannot decode the key change: run the same version on all machines"
                ) from error
            files.write(change)
            keys = " ".join(key.fingerprint for key in change.keys)
            log.info(
                "shared keys changed",
                kind=change.kind,
                keys=keys,
                account=f"operator/{request.sender}",
            )
        return KeyAnswer(
            files.read(), public_text(private), state_of(self.config.private_key), members
        )

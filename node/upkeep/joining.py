"""Joins the packs of one repository, and proposes the result once a quorum has checked it with its own git (K2).

The check comes before the proposal. A no at the vote could block the repository, because a found change must be finished (C3).
"""

from collections.abc import Sequence

import structlog

from node.access.records import SYSTEM
from node.ports.errors import DiskFull, NodeError, PackRefused
from node.protocol.change import ChangeKind, PackRef, Request
from node.protocol.events import Submitted
from node.protocol.joining import size_of
from node.protocol.messages import Stage
from node.protocol.names import RepositoryName
from node.protocol.outcome import OutcomeKind
from node.protocol.register import Register
from node.replica.context import Context
from node.replica.distribute import Distributor
from node.replica.registry import Registry

BEHIND_S = 5.0
"""How long a node waits for the packs that it is to read."""

log = structlog.get_logger()


class NotJoined(NodeError):
    """Nothing has changed."""


class Joining:
    """Both sides: the node that joins, and a peer that checks."""

    def __init__(self, context: Context, registry: Registry, distributor: Distributor) -> None:
        self._context = context
        self._registry = registry
        self._distributor = distributor

    async def join(self, register: Register, packs: Sequence[PackRef]) -> None:
        """Raises ``NodeError``."""
        context, joinery = self._context, self._context.store.joinery
        assert joinery is not None
        began_at, size = context.clock.now(), sum(map(size_of, packs))
        if context.store.free_bytes() - size < context.config.free_bytes_min:
            raise DiskFull("too little space is free")
        if len(context.config.members) - len(context.peers.suspected) < context.config.write_quorum:
            raise NotJoined("no quorum is in reach")
        await self._placed(register, register.position.version)
        try:
            joined = await joinery.join(register.name, packs)
            await joinery.check(register.name, joined, packs)
        except NodeError as error:
            context.damage_signs.tell(register, str(error))
            raise
        names, version = tuple(pack.name for pack in packs), register.position.version
        if problem := await self._distributor.on_peers(
            RepositoryName.parse(register.name), (joined,), lambda _: None, replaces=names, version=version
        ):
            raise NotJoined(problem)
        await self._propose(register, joined, names)
        took_ms = round((context.clock.now() - began_at) * 1000)
        about = {"count": len(packs), "bytes": size_of(joined), "bytes_before": size, "ms": took_ms}
        log.info("packs joined", repository=register.repository, **about)

    async def _propose(self, register: Register, joined: PackRef, replaces: tuple[str, ...]) -> None:
        context, config = self._context, self._context.config
        request = Request(
            context.entropy.txn_id(), SYSTEM, config.me, context.clock.wall_ms(), (), None, (joined,), None, replaces
        )
        replica = await self._registry.get(register.repository)
        deadline_at = context.clock.now() + config.prepare_timeout_s
        patient_until, after = deadline_at + config.prepare_timeout_s, register.deleted_at_version
        outcome = await replica.submit(
            Submitted(ChangeKind.PACK, request, deadline_at, patient_until=patient_until, after=after)
        )
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise NotJoined(f"{outcome.kind.value}: {outcome.reason}")

    async def check(self, sender: str, message: Stage) -> str:
        """K2, for a peer's pack, which is staged. Returns empty, or why it must not be proposed."""
        context, joinery = self._context, self._context.store.joinery
        if joinery is None or len(message.packs) != 1:
            return "this node checks one joined pack at a time"
        try:
            register = await self._placed((await self._registry.get(message.repository)).register, message.version)
            if gone := [name for name in message.replaces if name not in register.packs]:
                return f"{gone[0]} is no pack of this repository any more"
            await joinery.check(register.name, message.packs[0], [register.packs[name].pack for name in message.replaces])
        except PackRefused as error:
            log.error("joined pack refused", repository=message.repository, peer=sender, reason=str(error))
            context.damage_signs.tell(register, str(error))
            return str(error)
        except NodeError as error:
            return str(error) or type(error).__name__
        return ""

    async def _placed(self, register: Register, version: int) -> Register:
        """The value on disk, at ``version`` or later. Raises ``NodeError``."""
        replica = await self._registry.get(register.repository)
        if not await replica.wait_applied(version, BEHIND_S) or not await replica.place(version, BEHIND_S) or replica.aside:
            raise NotJoined(str(replica.aside or f"version {version} is not on this node's disk yet"))
        return replica.placed_register

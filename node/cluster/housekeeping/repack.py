"""Repacking (K2): combines a repository's packs into a new pack with exactly the same objects."""

from collections.abc import Sequence

import structlog

from node.cluster.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.common.ports.system import Clock
from node.protocol.messages import Stage
from node.protocol.model.change import ChangeKind, PackRef
from node.protocol.model.register import Register
from node.protocol.repack import size_of

log = structlog.get_logger()


class RepackJob:
    """Runs repacks, and verifies the repacks of peers. Methods raise ``NodeError``."""

    def __init__(self, clock: Clock, replacing: PackReplacement) -> None:
        self._clock = clock
        self._replacing = replacing

    async def join(self, register: Register, packs: Sequence[PackRef]) -> None:
        repacker = self._replacing.repacker
        began_at = self._clock.now()
        size = sum(map(size_of, packs))

        async def checked() -> PackRef:
            joined = await repacker.join(register.name, packs)
            await repacker.check(register.name, joined, packs)
            return joined

        joined = await self._replacing.make(ChangeKind.PACK, register, packs, checked)
        await self._replacing.propose(
            ChangeKind.PACK, register, joined, tuple(pack.name for pack in packs)
        )
        took_ms = round((self._clock.now() - began_at) * 1000)
        about = {"count": len(packs), "bytes": size_of(joined), "bytes_before": size, "ms": took_ms}
        log.info("packs joined", repository=register.repository, **about)

    async def check(self, on_disk: Register, message: Stage) -> None:
        gone = [name for name in message.replaces if name not in on_disk.packs]
        if gone:
            raise NotReplaced(f"{gone[0]} is no longer in this repository")
        replaced = [on_disk.packs[name].pack for name in message.replaces]
        await self._replacing.repacker.check(on_disk.name, message.packs[0], replaced)

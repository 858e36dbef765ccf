"""Before a push is refused for what this node lacks: does it lack it still?

A load balancer may show a client the refs of one node and send its push to another, which is a moment behind; or a file of
this node is damaged. Then git misses objects that are committed. The node repairs the damage, or catches up, and git looks
again. An honest push costs no question. All questions of one push take ``LOOK_S`` at most: silent peers are paid for once.
"""

import asyncio
from contextlib import suppress

import structlog

from node.ports.errors import Busy, ReadUnavailable, RepositoryAbsent
from node.ports.service import Consistency
from node.protocol.names import RepositoryName
from node.protocol.register import Register
from node.service.read import Reads
from node.upkeep.healing import Healing

LOOK_S = 1.0
"""How long one push waits, in all, for this node to catch up."""

log = structlog.get_logger(__name__)


class SecondLook:
    """One push's."""

    def __init__(self, reads: Reads, healing: Healing, name: RepositoryName, register: Register) -> None:
        """``register``: what this node knew when the push began."""
        self.placed = True
        """Whether the disk had all committed objects when git last looked."""
        self.judged_after = 0
        """The repository's last deletion when the pack was judged. What the pack links to is gone after another one."""
        self.marked = 0
        """K3: its last mark at that time."""
        self.dropped = 0
        """L5: its last drop of large files at that time."""
        self.has_files = False
        """L4: whether it had ever had one."""
        self.unswept = False
        """git may have seen objects that a sweep takes away."""
        self._reads = reads
        self._healing = healing
        self._name = name
        self._register = register
        self._position = register.position
        self._repairs = healing.repair_number(name.key)
        self._left_s = LOOK_S
        self._uncompared = ""

    @property
    def excuse(self) -> str:
        """For a refusal: why this node may lack what is committed. Empty if it lacks nothing."""
        if self._uncompared:
            return f" (this node could not compare itself with the others: {self._uncompared}; try again)"
        return "" if self.placed else " (this node has not written the latest pushes to its disk yet; try again)"

    async def helped(self, refusal: str) -> bool:
        """Whether this node has got something that it lacked when git said ``refusal``.

        Raises:
            ReadUnavailable: this node's copy is damaged, and not repaired yet.
        """
        damaged = self._register.exists and await self._healing.failed(self._register, refusal, self._repairs)
        self._repairs = self._healing.repair_number(self._name.key)
        return damaged or await self.moved()

    async def moved(self) -> bool:
        """Whether this node knows a newer version than at the last look, or at the beginning of the push."""
        before, began_at = self._position, asyncio.get_running_loop().time()
        with suppress(RepositoryAbsent):  # deleted meanwhile: the first refusal stands
            await self._look()
        self._left_s -= asyncio.get_running_loop().time() - began_at
        if self._position != before:
            log.info("caught up for a push", repository=str(self._name), before=str(before), now=str(self._position))
        return self._position != before

    async def _look(self) -> None:
        try:
            async with asyncio.timeout(max(self._left_s, 0.0)):
                self._position = (await self._reads.read(self._name, Consistency.LINEARIZABLE)).position
            self._uncompared = ""
        except (ReadUnavailable, Busy, TimeoutError) as error:
            self._uncompared = str(error) or f"not within {LOOK_S:g} s"
            with suppress(ReadUnavailable):  # it may have caught up with some changes before the time was over
                self._position = (await self._reads.read(self._name, Consistency.LOCAL)).position

"""Rechecks a push, so that it is not refused merely because this node lacks objects that other
nodes have.

A load balancer may show a client the refs of one node and send its push to another node that lags,
or a file on this node may be damaged. In both cases git cannot find committed objects. The node
repairs the damage or catches up, and checks the push again. A push that passes its checks the first
time causes no request to a peer, unless a check needs the newest version to be safe.
"""

from contextlib import nullcontext, suppress

import structlog

from node.cluster.peers.outages import current_patience
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import Busy, ReadUnavailable, RepositoryAbsent
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.service.read.reads import Consistency, Reads
from node.service.write.client_wait import ClientWait

CATCH_UP_S = 1.0
"""How long a push waits for silent peers when this node tries to catch up."""

log = structlog.get_logger(__name__)


class Revalidation:
    """Lets this node catch up so that it can recheck one push.
    The push waits for silent peers only once."""

    def __init__(
        self,
        reads: Reads,
        read_repair: ReadRepair,
        name: RepositoryName,
        register: Register,
        wait: ClientWait,
    ) -> None:
        """``register`` is this node's state of the repository at the start of the push."""
        self._on_disk = True
        self._wait = wait
        self._reads = reads
        self._read_repair = read_repair
        self._name = name
        self._register = register
        self._position = register.position
        self._repairs = read_repair.repair_number(name.key)
        self._silent_s = CATCH_UP_S
        self._uncompared = ""

    @property
    def register(self) -> Register:
        """The repository as this node had it when the push began."""
        return self._register

    @property
    def is_confirmed(self) -> bool:
        """Whether the latest attempt to catch up, if any, has succeeded."""
        return not self._uncompared

    @property
    def lag_note(self) -> str:
        """A suffix for a refusal, explaining why this node may lack committed data.
        It is empty if the node lacks nothing."""
        if self._uncompared:
            return (
                f" (this node could not check whether it is up to date: {self._uncompared}; "
                "try again)"
            )
        if not self._on_disk:
            return " (this node has not written the latest pushes to its disk yet; try again)"
        return ""

    async def write_objects(self, replica: ReplicaHost) -> None:
        """Writes committed objects to disk before git reads them.
        If the write fails, ``lag_note`` mentions the failure."""
        with self._wait.on("this node's disk"):
            self._on_disk = await replica.write_out_objects()

    async def recover_from(self, refusal: str) -> bool:
        """Reacts to git's ``refusal`` by repairing damage or catching up. Returns whether this node
        obtained missing data.

        Raises:
            ReadUnavailable: this node's copy is damaged, and not repaired yet.
        """
        damaged = False
        if self._register.exists:
            damaged = await self._read_repair.failed(self._register, refusal, self._repairs)
        self._repairs = self._read_repair.repair_number(self._name.key)
        return damaged or await self.moved(needed=True)

    async def moved(self, *, needed: bool = False) -> bool:
        """Catches up. Returns whether this node's version has advanced since the previous call, or
        since the push began. Only a catch-up that the push has ``needed`` waits out an outage."""
        before = self._position
        # If the repository was deleted meanwhile, the first refusal stands.
        with suppress(RepositoryAbsent), self._wait.on("the newest refs"):
            await self._catch_up(needed)
        if self._position != before:
            log.info(
                "caught up for a push",
                repository=str(self._name),
                before=str(before),
                now=str(self._position),
            )
        return self._position != before

    async def confirm(self) -> None:
        """Catches up for a check that could allow too much on an outdated copy.

        Raises:
            ReadUnavailable: no majority has confirmed the copy.
        """
        await self.moved(needed=True)
        if self._uncompared:
            raise ReadUnavailable(
                f"this node could not check whether it is up to date: {self._uncompared}; try again"
            )

    async def _catch_up(self, needed: bool) -> None:
        patience = current_patience()
        may_wait = needed and patience is not None and not patience.exhausted
        limit = nullcontext() if may_wait else self._reads.unless_silent(self._name, self._silent_s)
        try:
            async with limit:
                register = await self._reads.read(self._name, Consistency.LINEARIZABLE)
                self._position = register.position
            self._uncompared = ""
        except (ReadUnavailable, Busy, TimeoutError) as error:
            self._uncompared = str(error) or f"not within {CATCH_UP_S:g} s"
            self._silent_s = 0.0
            # This node may have applied some changes before the failure.
            with suppress(ReadUnavailable):
                register = await self._reads.read(self._name, Consistency.LOCAL)
                self._position = register.position

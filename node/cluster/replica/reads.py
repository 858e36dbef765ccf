"""Linearizable, bounded and local reads, which every node serves.

A linearizable read queries a majority, then waits until this node has applied the highest version
they report (R5). The query (``peers/majority.py``) is sent after the read arrived, even if several
reads share it (M7). If the highest accepted record contains a change, the read waits for its
commit. Meanwhile it repeats the query, because the change may end as "no change"; a later query is
equally valid. If the doubt persists, the voters settle it themselves (R1). The timeout counts only
the time in which neither the change nor this node's catch-up makes progress (C14).

A bounded read serves the applied value, if a linearizable read confirmed the copy recently enough
(``protocol/reads/staleness.py``).

A local read serves the applied value at once. If the client passes a minimum version, every kind of
read waits a limited time for it. The wait ends early if a majority lacks that version, because
every majority knows all acknowledged versions.

A replica that is set aside serves no reads, because its data may be wrong rather than merely stale.
"""

import asyncio
from collections.abc import Mapping

from node.cluster.peers.majority import VotersChanged
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.common.backoff import Backoff
from node.common.ports.errors import BeingRepaired, NotAVoter, ReadUnavailable, VersionNotReached
from node.protocol.messages import Status
from node.protocol.model.ids import NodeId
from node.protocol.model.register import Register
from node.protocol.reads.barrier import Barrier, barrier
from node.records.access.records import ACCESS_REPOSITORY

RETRY = Backoff(0.05, 0.5)
"""While a read cannot be served, the pause between its queries doubles up to a limit. After a long
wait, the pause is an eighth of the time waited so far. One read thus sends about 13 queries in 5
seconds, and 35 in a minute."""

BUDGET_PAUSE_S = 2.0
"""The pause while the retry budget is exhausted."""

LATE_S = 1.0
"""A wait that ends this late, or a query that takes this long, shows a suspended or slow process
rather than silence."""

FAULTY_WAIT_S = 0.5
"""A node whose network is faulty waits only this long for a version, so that the client can try
another node. It is enough for a commit that is already on its way."""

CATCH_UP_S = 60.0
"""How long a read replica may download changes to serve a read.
Forwarding the read instead would transfer the same data."""


class Reader:
    """Answers reads for one node."""

    def __init__(self, env: Environment, cluster: ClusterView) -> None:
        self._catalog = cluster.catalog
        self._majority = cluster.majority
        self._peers = cluster.peers
        self._nodes = cluster.nodes
        self._clock = env.clock
        self._timeout_s = env.config.read_timeout_s
        self._timing = env.config.timing

    async def linearizable(self, replica: ReplicaHost, at_least: int = 0) -> Register:
        """Return the applied value once it includes version ``at_least`` and all changes
        acknowledged before this call.

        Raises:
            ReadUnavailable: no majority answered, the version cannot be reached in time, or this
                replica is set aside.
            VersionNotReached: a majority answered, and ``at_least`` is newer than any version it
                knows.
        """
        replica.readers += 1
        try:
            return await _Linearizable(self, replica, at_least).read()
        finally:
            replica.readers -= 1

    async def confirm(self, replica: ReplicaHost, at_least: int = 0) -> Register:
        """Perform a linearizable read, and record its time for later bounded reads."""
        asked_at = self._clock.instant()
        register = await self.linearizable(replica, at_least)
        replica.confirmation.renew(asked_at)
        return register

    def age_s(self, replica: ReplicaHost, max_age_s: float) -> float | None:
        """Return an upper bound on the age of the applied value, or ``None`` if it may be older
        than ``max_age_s``."""
        return replica.confirmation.within(max_age_s, self._clock.instant())

    async def local(self, replica: ReplicaHost, at_least: int = 0) -> Register:
        """Return the applied value. Peers are queried only if that value is older than
        ``at_least``.

        Raises:
            ReadUnavailable: this replica is set aside, or its disk lacks objects of changes
                committed before startup.
            VersionNotReached: ``at_least`` was not applied in time, or a majority does not know it.
        """
        refuse_if_set_aside(replica)
        if replica.applied < replica.applied_register.position.version:
            raise ReadUnavailable(
                "objects of a committed change are missing on this node and are being downloaded"
            )
        if replica.applied >= at_least:
            return replica.applied_register
        replica.readers += 1
        try:
            return await _LocalRead(self, replica, at_least).read()
        finally:
            replica.readers -= 1

    def check(self, replica: ReplicaHost) -> None:
        """Raise ``ReadUnavailable`` if a linearizable read would be refused before any query."""
        refuse_if_set_aside(replica)
        self._majority.check(replica.register.voters, replica.status())


class _Read:
    """One read in progress. Both its duration and its rate of queries to peers are limited."""

    def __init__(self, reader: Reader, replica: ReplicaHost, at_least: int) -> None:
        self._reader = reader
        self._replica = replica
        self._at_least = at_least
        self._began_at = reader._clock.now()
        self._pause_s = RETRY.first_s
        self._timeout_s = reader._timeout_s

    def _extend(self, working: bool = False) -> None:
        """Restarts the timeout, up to the limit, if a voter or this node is making progress."""
        if working or self._replica.progresses:
            extended_s = min(self._waited_s + self._reader._timeout_s, self._reader._timing.limit_s)
            self._timeout_s = max(self._timeout_s, extended_s)

    @property
    def _waited_s(self) -> float:
        return self._reader._clock.now() - self._began_at

    @property
    def _left_s(self) -> float:
        timeout_s = self._timeout_s
        if self._reader._peers.network_is_faulty:
            timeout_s = min(timeout_s, FAULTY_WAIT_S)
        return max(0.0, timeout_s - self._waited_s)

    async def _applied(self, version: int, *, ask_again: bool) -> bool:
        """Wait for ``version`` until the read times out, or until another query is due."""
        wait_s = self._left_s
        if ask_again:
            wait_s = min(wait_s, max(self._pause_s, self._waited_s / 8))
            self._pause_s = RETRY.after(self._pause_s)
            if not self._reader._peers.may_repeat():
                wait_s = min(self._left_s, max(wait_s, BUDGET_PAUSE_S))
        due_s = self._waited_s + wait_s
        applied = await self._replica.wait_applied(version, wait_s)
        if not applied:
            self._extend(self._waited_s > due_s + LATE_S)
        return applied

    async def _follow(self, changed: VotersChanged) -> None:
        """Catch up to a handover that this node has missed, or pause so that a lagging voter can
        catch up (P1)."""
        if changed.later is None:
            await asyncio.sleep(RETRY.first_s)
        else:
            self._replica.follow(changed.later)
            await self._applied(changed.later.committed.version, ask_again=False)
        if not self._left_s:
            raise changed

    def _beyond(self, wall: Barrier) -> bool:
        """Whether the requested version is known not to exist.
        While a handover is in doubt, new voters may have it (P4)."""
        if wall.applied >= self._at_least:
            return False
        may_have_moved = wall.doubtful and self._reader._nodes.from_list
        return not may_have_moved

    def _unknown(self, wall: Barrier) -> VersionNotReached:
        return VersionNotReached(
            f"version {self._at_least} of this repository is not known to a majority, "
            f"{wall.applied} is the newest; check the version number, or try again"
        )

    def _prefetch(self, wall: Barrier, answers: Mapping[NodeId, Status]) -> None:
        """Download committed changes from the nodes that just reported them, since other nodes may
        be unresponsive. If a change is accepted but not yet committed, the read has to wait."""
        committed = wall.applied - 1 if wall.doubtful else wall.applied
        holders = tuple(
            node for node, status in answers.items() if status.committed.version == committed
        )
        position = answers[holders[0]].committed if holders else None
        self._replica.catch_up(committed, holders, position)


class _Linearizable(_Read):
    """A read that sees every change acknowledged before it began (R5)."""

    async def read(self) -> Register:
        reader = self._reader
        replica = self._replica
        while True:
            refuse_if_set_aside(replica)
            asked = replica.register.voters
            asked_at_s = self._waited_s
            try:
                answers = await reader._majority.answers(asked, replica.status())
            except VotersChanged as changed:
                await self._follow(changed)
                continue
            refuse_if_set_aside(replica)  # a rejoin may have closed the replica meanwhile

            wall = barrier(answers.values())
            if self._beyond(wall):
                raise self._unknown(wall)
            recent_enough = replica.applied >= max(wall.applied, self._at_least)
            if recent_enough and wall.holds(asked, replica.applied_register.voters):
                return replica.applied_register

            self._prefetch(wall, answers)
            if not replica.votes and reader._catalog.keeps_read_replica(replica.repository):
                committed = wall.applied - 1 if wall.doubtful else wall.applied
                if replica.applied < committed:
                    self._timeout_s = max(self._timeout_s, CATCH_UP_S)
            working = any(status.working for status in answers.values())
            self._extend(working or self._waited_s > asked_at_s + LATE_S)
            if wall.doubtful and not working:
                timing = reader._timing.of(replica.voter.record.in_doubt)
                if self._waited_s > timing.prepare_s:
                    replica.settle(wall.applied - 1)

            if await self._applied(wall.applied, ask_again=wall.doubtful):
                refuse_if_set_aside(replica)
                # If the change was a handover, query the new voters, which may have acknowledged
                # later changes (P4).
                recent_enough = replica.applied >= self._at_least
                if recent_enough and wall.holds(asked, replica.applied_register.voters):
                    return replica.applied_register
            if not self._left_s:
                if reader._peers.network_is_faulty:
                    raise ReadUnavailable(
                        f"this node's network is faulty, and it lacks version {wall.applied}; "
                        "try again, or ask another node"
                    )
                reader.check(replica)  # the majority may have gone since it answered
                if wall.doubtful:
                    doubt = "a change in doubt is not settled yet"
                else:
                    doubt = f"this node does not have version {wall.applied} yet"
                raise ReadUnavailable(f"{doubt}; try again, or ask for local consistency")


class _LocalRead(_Read):
    """A read that waits for a given version.
    It needs no majority (unlike R5), and only committed changes count."""

    async def read(self) -> Register:
        reader = self._reader
        replica = self._replica
        while True:
            refuse_if_set_aside(replica)
            asked = replica.register.voters
            try:
                answers = await reader._majority.gather(asked, replica.status())
            except VotersChanged as changed:
                await self._follow(changed)
                continue

            known = 0
            if answers:
                wall = barrier(answers.values())
                if len(answers) >= asked.majority and self._beyond(wall):
                    raise self._unknown(wall)
                known = wall.applied - 1 if wall.doubtful else wall.applied
                self._prefetch(wall, answers)

            applied = await self._applied(self._at_least, ask_again=known < self._at_least)
            refuse_if_set_aside(replica)
            if applied:
                return replica.applied_register
            if not self._left_s:
                raise VersionNotReached(
                    f"this node has version {replica.applied}, but needs {self._at_least}; "
                    "try again, or ask another node"
                )


def refuse_if_set_aside(replica: ReplicaHost) -> None:
    """Raise ``ReadUnavailable`` if this replica's data may be wrong, or this node has no copy."""
    if (
        replica.voter.abstains
        and not replica.has_copy
        and replica.repository != ACCESS_REPOSITORY.key
    ):
        raise NotAVoter(replica.voters)
    if replica.aside:
        raise BeingRepaired(
            f"this replica is set aside ({replica.aside}); another node can serve the read"
        )

"""Downloads the history skipped by snapshots (K10). Runs in the background. Repositories take
turns, so that a long history does not hold up the newest changes of the others.

The download works backwards from the newest version, because each change contains the digest that
verifies its predecessor.
"""

import asyncio
import math
from collections.abc import Iterator, MutableMapping, Sequence
from contextlib import suppress
from itertools import batched

import structlog
from cachetools import FIFOCache

from node.cluster.repair.sources import (
    HISTORY_PAGE,
    Unrepaired,
    history_sources,
    history_up_to,
    voters_at,
)
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers, is_small
from node.common.backoff import Backoff
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError, TransportError
from node.common.ports.system import Signer
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.catch_up import HistoryRefused, leading_to

KEYS_PAGE = 256
TURN_PAGES = 64
"""The number of pages that one repository downloads in a turn."""
SHORT_AT_ONCE = 64
"""This many short gaps are filled side by side, so that they share requests and fsyncs."""
REMEMBERED_MAX = 4096
CHECKED_AT_ONCE = 8
"""How many certificates are verified before yielding to the event loop."""
LOGGED_MAX = 10
"""The maximum number of failures that one round logs."""
RETRY = Backoff(1.0, 30.0)
"""The pause after a failed download round.
It doubles up to a low cap, because the missing history is under-replicated."""

KnownVoters = MutableMapping[RepoId, tuple[Position, VoterSet]]
"""The voters at the position where each download stands.
Finding them again would read all later history."""

log = structlog.get_logger()


class Backfill:
    """Fills the gaps in this node's history from its peers."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        replicas: Replicas,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._transfers = transfers
        self._replicas = replicas
        self._complete = False
        self._unfinished = False
        """Whether a repository has used up its turn, and needs another."""
        self._known: KnownVoters = FIFOCache(REMEMBERED_MAX)
        self._pause_s = 0.0
        self.job = Periodic("backfill", self._fill_all, first_s=0, woken_by=storage.skipped)

    @property
    def complete(self) -> bool:
        """Whether this node has the full history of all its repositories.
        If not, it does not count as a complete copy."""
        return (
            self._complete
            and self._replicas.open
            and not (self._storage.skipped.is_set() or self._storage.fence.restoring)
        )

    def enter(self) -> None:
        self._storage.skipped.set()

    async def leave(self, reason: str) -> None:
        """Does nothing.
        Before each page, the download itself checks whether the node has begun to rejoin."""

    async def _fill_all(self) -> float | None:
        self._complete = False
        finished = await self._round()
        self._pause_s = 0.0 if finished else RETRY.after(self._pause_s)
        self._complete = self._replicas.open and not await self._any_left()
        return self._pause_s or None

    async def _any_left(self) -> bool:
        after = ""
        while page := await self._storage.journal.with_skipped(after, KEYS_PAGE):
            if not all(map(self._cluster.catalog.is_abandoned, page)):
                return True
            after = page[-1]
        return False

    async def _round(self) -> bool:
        """Backfills every repository. Returns false if any repository needs a retry."""
        failed: set[RepoId] = set()
        refused: set[RepoId] = set()
        clock = self._env.clock
        retry_at = clock.now() + RETRY.longest_s
        self._unfinished = True
        while self._unfinished:
            self._unfinished = False
            if clock.now() >= retry_at:
                retry_at = clock.now() + RETRY.longest_s
                failed.clear()
            await self._give_turns(failed, refused)
        return not failed

    async def _give_turns(self, failed: set[RepoId], refused: set[RepoId]) -> None:
        """Gives a turn to each repository that is in neither set, and adds those that fail."""
        after = ""
        while self._replicas.open:
            page = await self._storage.journal.with_skipped(after, KEYS_PAGE)
            if not page:
                break
            short = [each for each in page if await self._is_short(each)]
            for batch in batched(short, SHORT_AT_ONCE, strict=False):
                async with asyncio.TaskGroup() as group:
                    for repository in batch:
                        group.create_task(self._try_turn(repository, failed, refused))
            for repository in self._moves_first([each for each in page if each not in short]):
                await self._try_turn(repository, failed, refused)
            after = page[-1]

    async def _is_short(self, repository: RepoId) -> bool:
        try:
            return is_small(len(await self._storage.journal.skipped(repository)))
        except NodeError:
            return False  # its turn reports the error

    async def _try_turn(
        self, repository: RepoId, failed: set[RepoId], refused: set[RepoId]
    ) -> None:
        if repository in failed or repository in refused:
            return
        if self._cluster.catalog.is_abandoned(repository):
            # A recovery has abandoned this repository's history.
            self._transfers.unfilled.pop(repository, None)
            return
        if self._storage.fence.unrestored(repository):
            failed.add(repository)
            return
        try:
            self._replicas.check()
            await self._turn(repository)
        except HistoryRefused as error:
            refused.add(repository)
            # On failure, the next round finds the repository again.
            with suppress(NodeError):
                replica = await self._replicas.get(repository)
                replica.alarm(str(error), set_aside=True)
        except NodeError as error:
            failed.add(repository)
            self._transfers.unfilled[repository] = None
            if len(failed) <= LOGGED_MAX:
                log.warning(
                    "skipped history not learned yet", repository=repository, error=str(error)
                )

    def _moves_first(self, page: Sequence[RepoId]) -> Iterator[RepoId]:
        """A large move that awaits its history gets a turn before every other turn."""
        for repository in page:
            incoming = self._transfers.incoming
            yield from [each for each in incoming if not incoming[each].is_small]
            yield repository

    async def _turn(self, repository: RepoId) -> None:
        storage = self._storage
        await fill(self._env, storage, self._cluster, repository, self._known, TURN_PAGES)
        self._transfers.unfilled.pop(repository, None)
        if await storage.journal.skipped(repository):
            self._unfinished = True
        else:
            self._known.pop(repository, None)


async def fill(
    env: Environment,
    storage: Storage,
    cluster: ClusterView,
    repository: RepoId,
    known: KnownVoters,
    pages_max: float = math.inf,
) -> None:
    """Downloads up to ``pages_max`` pages of the repository's skipped history.

    Raises:
        Unrepaired: no reachable peer has the next part.
        HistoryRefused: the snapshot does not follow from this node's earlier history.
    """
    journal = storage.journal
    pages = 0
    while skipped := await journal.skipped(repository):
        if pages >= pages_max:
            return
        pages += 1
        storage.fence.check()
        began_at = env.clock.now()
        found = await journal.history(repository, skipped.stop - 1, 1)
        if not found:
            return  # the copy was deleted meanwhile
        (above,) = found
        version = above.change.base.version
        position, voters = known.get(repository, (None, None))
        if voters is None or position != above.change.base:
            voters = await voters_at(storage.journal, cluster, repository, version)
        count = min(len(skipped), HISTORY_PAGE)
        entries, voters = await _download(
            env.signer, cluster, repository, above.change.base, count, voters
        )

        lowest = entries[0].change.base
        known[repository] = lowest, voters
        if lowest.version and lowest.version not in skipped:
            below = await journal.history(repository, lowest.version - 1, 1)
            if below and below[0].change.position != lowest:
                had = below[0].change.position
                raise HistoryRefused(
                    f"history mismatch: the snapshot builds on {lowest}, but this node has {had}",
                    divergent=True,
                )
        await journal.fill_history(repository, entries)
        # Pause for as long as the work took, so that pushes can run.
        await asyncio.sleep(env.clock.now() - began_at)


async def _download(
    signer: Signer,
    cluster: ClusterView,
    repository: RepoId,
    last: Position,
    count: int,
    voters: VoterSet,
) -> tuple[list[HistoryEntry], VoterSet]:
    """Downloads up to ``count`` changes, ending at position ``last``. ``voters`` is the voter set
    at that position. Returns the changes, and the voter set that was in force before them."""
    failures = []
    for peer in history_sources(cluster, repository):
        try:
            entries = await history_up_to(cluster.peers, peer, repository, last, count)
            proved = leading_to(repository, last, entries)
            return proved, await _certified(signer, proved, voters)
        except (TransportError, HistoryRefused) as error:
            failures.append(f"{peer}: {error}")
    raise Unrepaired(
        f"version {last.version} cannot be downloaded "
        f"({'; '.join(failures) or 'there is no other voter'})"
    )


async def _certified(signer: Signer, entries: list[HistoryEntry], voters: VoterSet) -> VoterSet:
    """Verifies the certificates (P12).
    The digest chain already authenticates the changes, but audits need the certificates."""
    for number, entry in enumerate(reversed(entries), 1):
        voters = entry.change.voters_before(voters)
        certificate = entry.certificate
        reason = None if certificate is None else certificate.flaw(voters, signer.verify_history)
        if reason:
            raise HistoryRefused(
                f"the certificate of version {entry.change.position.version} is invalid: {reason}"
            )
        if number % CHECKED_AT_ONCE == 0:
            await asyncio.sleep(0)
    return voters

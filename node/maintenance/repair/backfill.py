"""K10: downloads the history that snapshots have skipped, in the background, one repository at a time.

It goes from the newest version down: the base of each change that is here proves the one before it.
"""

import asyncio
from contextlib import suppress

import structlog

from node.maintenance.repair.sources import HISTORY_PAGE, Unrepaired, history_sources, history_up_to, voters_at
from node.ports.errors import NodeError, TransportError
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.catch_up import HistoryRefused, leading_to
from node.replica.context import Context
from node.replica.registry import Registry

KEYS_PAGE = 256
CHECKED_AT_ONCE = 8
"""Certificates between two turns of the event loop."""
LOGGED_MAX = 10
"""Repositories in one round."""
PAUSE_S, PAUSE_S_MAX = 1.0, 30.0
"""After a round in which some history could not be had. It doubles. It stays short: meanwhile that history lacks a copy."""

log = structlog.get_logger()


class Backfill:
    """Of one node."""

    def __init__(self, context: Context, registry: Registry) -> None:
        context.fence.components.append(self)
        self._context = context
        self._registry = registry
        self._whole = False

    @property
    def whole(self) -> bool:
        """Whether this disk has the history of all its repositories. Until then it is no copy of that."""
        return self._whole and self._registry.open and not (self._context.skipped.is_set() or self._context.fence.restoring)

    def enter(self) -> None:
        self._context.skipped.set()

    async def leave(self, reason: str) -> None:
        """The next page finds that the node rejoins."""

    async def run(self) -> None:
        """Runs until it is cancelled."""
        skipped, pause_s = self._context.skipped, 0.0
        skipped.set()  # an exception may have ended the last round
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s or None):
                    await skipped.wait()
            skipped.clear()
            self._whole = False
            pause_s = 0.0 if await self._round() else min(2 * pause_s or PAUSE_S, PAUSE_S_MAX)
            self._whole = self._registry.open and not await self._any_left()

    async def _any_left(self) -> bool:
        after = ""
        while page := await self._context.journal.with_skipped(after, KEYS_PAGE):
            if not all(map(self._context.catalog.is_abandoned, page)):
                return True
            after = page[-1]
        return False

    async def _round(self) -> bool:
        """Whether nothing is left to try again."""
        failed, after = 0, ""
        while self._registry.open and (page := await self._context.journal.with_skipped(after, KEYS_PAGE)):
            for repository in page:
                if self._context.catalog.is_abandoned(repository):  # a recovery has given up its history
                    self._context.transfers.unfilled.pop(repository, None)
                    continue
                if self._context.fence.unrestored(repository):
                    failed += 1
                    continue
                try:
                    self._registry.check()
                    await fill(self._context, repository)
                    self._context.transfers.unfilled.pop(repository, None)
                except HistoryRefused as error:
                    with suppress(NodeError):  # then the next round finds it again
                        (await self._registry.get(repository)).alarm(str(error), set_aside=True)
                except NodeError as error:
                    failed += 1
                    self._context.transfers.unfilled[repository] = None
                    if failed <= LOGGED_MAX:
                        log.warning("skipped history not learned yet", repository=repository, error=str(error))
            after = page[-1]
        return not failed


async def fill(context: Context, repository: RepoId) -> None:
    """Returns when the repository's history is whole.

    Raises:
        Unrepaired: no reachable peer has the next part.
        HistoryRefused: the snapshot does not follow from what this node had before.
    """
    journal = context.journal
    known: tuple[int, VoterSet] | None = None
    while skipped := await journal.skipped(repository):
        context.fence.check()
        began_at = context.clock.now()
        if not (found := await journal.history(repository, skipped.stop - 1, 1)):
            return  # the copy was deleted meanwhile
        (above,) = found
        version = above.change.base.version
        voters = known[1] if known and known[0] == version else await voters_at(context, repository, version)
        entries, voters = await _download(context, repository, above.change.base, min(len(skipped), HISTORY_PAGE), voters)
        lowest = entries[0].change.base
        known = lowest.version, voters
        if lowest.version and lowest.version not in skipped:
            below = await journal.history(repository, lowest.version - 1, 1)
            if below and (had := below[0].change.position) != lowest:
                raise HistoryRefused(f"a snapshot stands on {lowest}, this node had {had}", divergent=True)
        await journal.fill_history(repository, entries)
        await asyncio.sleep(context.clock.now() - began_at)  # pushes have half of the time, at least


async def _download(
    context: Context, repository: RepoId, last: Position, count: int, voters: VoterSet
) -> tuple[list[HistoryEntry], VoterSet]:
    """At most ``count`` changes, and at least the one that leads to ``last``, where ``voters`` are in force. Also returns the
    voters in force before them."""
    failures = []
    for peer in history_sources(context, repository):
        try:
            entries = await history_up_to(context, peer, repository, last, count)
            proved = leading_to(repository, last, entries)
            return proved, await _certified(context, proved, voters)
        except (TransportError, HistoryRefused) as error:
            failures.append(f"{peer}: {error}")
    raise Unrepaired(f"version {last.version} cannot be downloaded ({'; '.join(failures) or 'there is no other voter'})")


async def _certified(context: Context, entries: list[HistoryEntry], voters: VoterSet) -> VoterSet:
    """The chain has proved the changes. Their certificates are kept for audits, so they are checked too (P12)."""
    for number, entry in enumerate(reversed(entries), 1):
        voters = entry.change.voters_before(voters)
        if entry.certificate is not None and (reason := entry.certificate.flaw(voters, context.signer.verify_history)):
            raise HistoryRefused(f"the certificate of version {entry.change.position.version} is worthless: {reason}")
        if number % CHECKED_AT_ONCE == 0:
            await asyncio.sleep(0)
    return voters

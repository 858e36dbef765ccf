"""Finds the roots of a garbage collection, which retains all objects reachable from them (K3). The
roots are all ref values between a given version and the garbage collection mark, plus the objects
that were stored without a ref in that period.

Roots depend only on history, so all nodes find the same roots. Functions raise ``StorageError``,
even for a gap in history.
"""

import asyncio
from dataclasses import replace

from node.cluster.peers.clocks import TIMEOUT_S
from node.cluster.peers.fan_out import ask_peers
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment
from node.common.ports.errors import StorageError
from node.common.ports.journal import Journal
from node.protocol.messages import History, HistoryEntry
from node.protocol.model.change import Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register

HISTORY_PAGE = 128
ROOTS_MAX = 2_000_000
"""Limits the number of roots, because all are held in memory."""
_ROOT_PREFIX = "object "
"""Marks a root in ``Request.key``. Clients' keys never contain a space."""


async def oldest_kept(env: Environment, journal: Journal, peers: Peers, register: Register) -> int:
    """Returns the version that was current ``sweep_days`` ago, but never a version that the last
    garbage collection has dropped.

    Unordered timestamps do no harm, as the search advances only to versions that a majority has
    confirmed as old. Raises ``ReadUnavailable`` if the current time cannot be read from a majority.
    """
    now = await env.clock.confirmed()
    since_ms = now.earliest_ms - env.config.sweep_days * 86_400_000
    stamps = _VotersStamps(peers, register.voters)
    low = await kept_by_mark(journal, register)
    high = register.position.version
    while low < high:
        middle = (low + high + 1) // 2
        entries = await history_page(journal, register, middle - 1, 1)
        if await stamps.committed_before(entries[0], since_ms):
            low = middle
        else:
            high = middle - 1
    return low


class _VotersStamps:
    """Asks the voters when they committed a change, because a slow clock writes timestamps that
    already look old. A failed peer is not queried again, so each causes at most one timeout."""

    def __init__(self, peers: Peers, voters: VoterSet) -> None:
        self._peers = peers
        self._voters = voters
        self._skipped = peers.heartbeats.unanswering

    async def committed_before(self, entry: HistoryEntry, cutoff_ms: float) -> bool:
        """Whether a majority of the voters, including this node, recorded this history entry at or
        before the cutoff.

        Equal timestamps may come from a single clock, because a node copies a peer's timestamps
        when it backfills or repairs history. Equal timestamps therefore count only once, unless
        every voter agrees.
        """
        if entry.committed_at_ms > cutoff_ms:
            return False
        change = entry.change
        question = History(change.repository, change.base.version, limit=1, with_packs=False)
        replies = await ask_peers(
            self._peers,
            question,
            timeout_s=TIMEOUT_S,
            among=self._voters.nodes,
            skipped=self._skipped,
        )
        self._skipped |= replies.missing
        entries = [entry, *(page.entries[0] for page in replies.by_node.values() if page.entries)]
        times = [
            each.committed_at_ms for each in entries if each.change.position == change.position
        ]
        old = [at_ms for at_ms in times if at_ms <= cutoff_ms]
        return len(old) >= len(self._voters.nodes) or len(set(old)) >= self._voters.majority


async def kept_by_mark(journal: Journal, register: Register) -> int:
    """Returns the oldest version protected by the latest GC mark, or the repository's creation
    version if there is no mark."""
    if not register.marked:
        return register.deleted_at_version + 1
    return (await mark_of(journal, register)).keeps_from


async def mark_of(journal: Journal, register: Register) -> Request:
    """Returns the request that began the latest garbage collection. There must have been one."""
    entries = await history_page(journal, register, register.marked - 1, 1)
    return entries[0].change.requests[0]


def with_root(request: Request, root: Oid | None) -> Request:
    """Encodes an object without a ref as a root. History has no field for it, so it takes the place
    of the idempotency key, which such a request lacks. Only this function and ``root_of`` know that
    format.

    The request needs a pack, because voters check the garbage collection mark only for requests
    with packs or updates."""
    if root and request.packs:
        return replace(request, key=_ROOT_PREFIX + root)
    return request


def root_of(request: Request) -> Oid | None:
    """Decodes what ``with_root`` has stored."""
    if request.key and request.key.startswith(_ROOT_PREFIX):
        return Oid(request.key.removeprefix(_ROOT_PREFIX))
    return None


async def roots_of(journal: Journal, register: Register, first: int, last: int) -> set[Oid]:
    """Returns every value that any ref had from version ``first`` to ``last``.
    ``register`` must not be older than ``last``.

    If the logs of statuses had over ``ROOTS_MAX`` earlier values, all of those are omitted. Nothing
    reads them, and such a repository could otherwise never be collected."""
    roots: set[Oid] = set()
    old_logs: set[Oid] = set()
    at_last: dict[RefName, Oid] = {}
    """The values that refs had at version ``last``.
    Only refs that have moved since then are included."""
    while first < register.position.version:
        limit = min(HISTORY_PAGE, register.position.version - first)
        for entry in await history_page(journal, register, first, limit):
            first += 1
            if first <= last:
                roots.update(filter(None, map(root_of, entry.change.requests)))
            updates = (update for request in entry.change.requests for update in request.updates)
            for update in updates:
                if first > last:
                    at_last.setdefault(update.ref, update.old)
                elif not update.ref.startswith(STATUSES_PREFIX):
                    roots.add(update.old)
                elif len(old_logs) <= ROOTS_MAX:
                    old_logs.add(update.old)
        if len(roots) + len(at_last) > ROOTS_MAX:
            raise StorageError(
                f"too many ref updates (over {ROOTS_MAX:,}): sweep with --now, or lower sweep_days"
            )

    unmoved = (ref.oid for name, ref in register.refs.items() if name not in at_last)
    kept_logs = old_logs if len(old_logs) <= ROOTS_MAX else ()
    await asyncio.to_thread(roots.update, at_last.values(), unmoved, kept_logs)
    roots.discard(ZERO_OID)
    return roots


async def history_page(
    journal: Journal, register: Register, since: int, limit: int
) -> list[HistoryEntry]:
    """Returns a non-empty page of history. A gap is an error, because the garbage collection would
    delete a missing change's objects."""
    entries = list(await journal.history(register.repository, since, limit))
    bases = [entry.change.base.version for entry in entries]
    if not entries or bases != list(range(since, since + len(entries))):
        raise StorageError(f"this node lacks the history after version {since}")
    return entries

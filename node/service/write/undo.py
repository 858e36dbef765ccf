"""Lists the former values of a repository's refs, and restores a ref to a former value.

The reflog is a view of the repository's history. A restore is a push without objects, so rights,
protection, ``pre_receive`` and webhooks apply as usual, and a concurrent garbage collection cannot
remove the restored objects (K3).
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from node.common.ports.errors import EditRefused, RepositoryAbsent
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.change import Change, RefUpdate, Request
from node.protocol.model.ids import TxnId
from node.protocol.model.names import HIDDEN_PREFIX, RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.read.inspector import Inspector
from node.service.write.client_pushes import ClientPushes
from node.service.write.ref_updates import update_refs

VERSIONS_PER_READ = 128
VERSIONS_MAX = 4096
"""A page ends after this many versions have been searched, even if it is still empty."""
UPDATES_MAX = 50_000
"""A page also ends after this many updates have been searched."""


class NotRestored(Exception):
    """The ref was not changed. The message says why."""


@dataclass(frozen=True, slots=True)
class ReflogEntry:
    version: int
    request: Request
    update: RefUpdate


async def reflog(
    inspector: Inspector, register: Register, ref: str, until: int, limit: int
) -> tuple[list[ReflogEntry], int | None]:
    """Returns the ref updates up to the given version, newest first, and the ``until`` argument for
    the next page.

    ``ref`` is a full or short name, or "" for all refs. A page may exceed ``limit``, because it
    contains only whole versions.
    """
    name = RepositoryName.parse(register.name)
    created = register.deleted_at_version + 1
    until = min(until, register.position.version)
    stop = max(created, until - VERSIONS_MAX)
    entries: list[ReflogEntry] = []
    size = VERSIONS_PER_READ
    searched = 0
    while until > stop and len(entries) < limit and searched < UPDATES_MAX:
        size = min(size, until - stop)
        changes = [entry.change for entry in await inspector.history(name, until - size, size)]
        if not changes or changes[0].base.version != until - size:
            raise RepositoryAbsent(f"repository {name} has just been deleted")
        if len(changes) < size:  # the journal may return fewer changes, to limit the size of a read
            size = len(changes)
            continue
        searched += sum(change.update_count for change in changes)
        until = await asyncio.to_thread(_collect, changes, ref, entries, limit)
    return entries, until if until > created else None


def _collect(changes: Sequence[Change], ref: str, entries: list[ReflogEntry], limit: int) -> int:
    """Appends the matching updates to ``entries``.
    Returns the newest version that was not searched."""
    for change in reversed(changes):
        entries += _entries_of(change, ref)
        if len(entries) >= limit:
            break
    return change.base.version


def _entries_of(change: Change, ref: str) -> Iterator[ReflogEntry]:
    if ref.startswith("refs/"):
        names = {ref}
    else:
        names = {f"refs/{ref}", f"refs/tags/{ref}", f"refs/heads/{ref}"}
    for request in reversed(change.requests):
        for update in request.updates:
            if ref and update.ref not in names:
                continue
            if update.old != update.new and not update.ref.startswith(HIDDEN_PREFIX):
                yield ReflogEntry(change.base.version + 1, request, update)


async def restore_refs(
    pushes: ClientPushes,
    name: RepositoryName,
    updates: Sequence[RefUpdate],
    by: Credential,
    txn: TxnId | None = None,
) -> Outcome:
    """Restores all refs or none. Returns a committed, aborted or unknown outcome.
    Raises ``NotRestored``, and the same errors as ``Pushes.run``."""
    if any(each.deletes for each in updates):
        raise NotRestored("the ref has no former value to restore")
    try:
        return await update_refs(pushes, name, updates, by, txn)
    except EditRefused as error:
        raise NotRestored(str(error)) from error

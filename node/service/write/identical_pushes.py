"""Finds the committed pushes that have one idempotency key, and what has been pushed since a
version. ``repeat_search.py`` and ``repeats.py`` decide what they mean for a push that arrives."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from node.common.ports.errors import ReadUnavailable
from node.common.ports.journal import Journal
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import RefName, RepoId, TxnId
from node.protocol.model.register import Register

SEARCHED_MAX = 4096
"""How many of the latest versions are searched.
The journal's index finds the first push with a key, however old it is."""
PAGE = 128


@dataclass(slots=True)
class IdenticalPushes:
    """What history says about the pushes with one key."""

    entry: HistoryEntry
    """The change that contains the latest of them."""
    txn: TxnId
    """The transaction of the latest of them."""
    written: dict[RefName, RefUpdate]
    """The updates that any of them has made.
    A push that is not atomic may have written only some of its refs."""

    @property
    def version(self) -> int:
        return self.entry.change.position.version


async def find_identical(journal: Journal, register: Register, key: str) -> IdenticalPushes | None:
    """Searches history up to the register's version.
    Raises ``ReadUnavailable`` if some of the versions are missing."""
    repository = register.repository
    newest = register.position.version
    since = max(newest - SEARCHED_MAX, 0)
    skipped = await journal.skipped(repository)
    if skipped and skipped[-1] > since:
        raise ReadUnavailable("this node is still downloading the repository's history")

    # The download may just have ended, so the index must be read after that check.
    first = await journal.find_key(repository, key)
    if first is None or first.change.position.version > newest:
        return None

    found = _including(None, first, key)
    since = max(since, first.change.position.version)
    async for entry in _history(journal, repository, since, newest):
        found = _including(found, entry, key)
    return found


def _including(
    found: IdenticalPushes | None, entry: HistoryEntry, key: str
) -> IdenticalPushes | None:
    """Extends the result of a search by the next change."""
    for request in entry.change.requests:
        if request.key == key:
            updates = {update.ref: update for update in request.updates}
            written_before = found.written if found else {}
            found = IdenticalPushes(entry, request.txn, written_before | updates)
    return found


async def requests_since(
    journal: Journal, register: Register, version: int
) -> Sequence[Request] | None:
    """Returns the requests after ``version``, up to the register's version. Returns ``None`` if
    they are too many or partly missing, or if the repository was deleted in between."""
    newest = register.position.version
    if version >= newest:
        return ()
    skipped = await journal.skipped(register.repository)
    oldest = max(newest - SEARCHED_MAX, register.deleted_at_version, skipped[-1] if skipped else 0)
    if version < oldest:
        return None
    entries = _history(journal, register.repository, version, newest)
    return [request async for entry in entries for request in entry.change.requests]


async def _history(
    journal: Journal, repository: RepoId, since: int, up_to: int
) -> AsyncIterator[HistoryEntry]:
    while since < up_to:
        entries = await journal.history(repository, since, min(PAGE, up_to - since))
        if not entries:
            raise ReadUnavailable(f"this node's journal does not have version {since + 1} yet")
        for entry in entries:
            yield entry
        since = entries[-1].change.position.version

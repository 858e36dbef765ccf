"""The content of an event: how a repository changed between two versions, read from its history.

Receivers recognize a repeat by the repository's ID and version. A restored cluster uses both a
second time, so its events have IDs of their own (``event_id_of``). A rollback also repeats
versions, and a node cannot always notice one. So each event has the time of its changes too.
"""

from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import msgspec

from node.common.ports.errors import ReadUnavailable
from node.common.ports.journal import Journal
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.names import HIDDEN_PREFIX, RESTORED_PUSH_KEY_PREFIX, TEMPORARY_PREFIXES
from node.protocol.model.object_format import ObjectFormat
from node.records.access.protection.ref_patterns import lookup
from node.records.access.rules import client_of
from node.records.catalog.repositories import Event, Lists
from node.records.catalog.restoration import RESTORED

# These two limit the amount of history that is read for one event.
CHANGES_MAX = 1000
UPDATES_MAX = 100_000

NAMES_MAX = 100
"""The maximum number of refs, and of accounts, that an event lists."""
PAGE = 64
DISORDER_MS = 600_000
"""How far request times in history may be out of order.
A large push or a slow clock can cause such disorder."""


def event_id_of(repository: RepoId, lists: Lists, cluster_id: str) -> str:
    """Returns the ID by which receivers know a repository. In a restored cluster, even a new
    repository may have the ID of one that the original cluster created after the backup."""
    return f"{repository}@{cluster_id}" if RESTORED in lists.cluster else repository


class RefPush(NamedTuple):
    """One push to a ref."""

    pusher: str
    at_ms: int
    old: Oid


@dataclass(slots=True)
class Movement:
    """How a repository changed from version ``start`` to version ``end``."""

    start: int
    end: int
    exists: bool = True
    created: bool = False
    deleted: bool = False
    """Whether the repository was deleted between the two versions.
    If so, the other fields cover only later changes."""
    pushes: int = 0
    by: set[str] = field(default_factory=set)
    refs: dict[RefName, tuple[Oid, Oid]] = field(default_factory=dict)
    changes_left_out: int = 0
    last: dict[RefName, RefPush] = field(default_factory=dict)
    """The last push to each ref."""
    previous: str = ""
    """The repository's name at ``start``, if it was renamed or undeleted."""
    trashed: bool = False
    restored: int = 0
    """The number of refs that a restore has written. They are not new, so ``refs`` omits them."""
    has_notes: bool = False
    """Whether a pull request was written (``request_events.py``)."""
    at_ms: int = 0
    """When the latest of the changes was requested."""

    @property
    def is_event(self) -> bool:
        """Whether there is anything to report: a change of refs, name or existence."""
        has_refs = self.refs or self.restored or self.changes_left_out
        return bool(has_refs or self.deleted or self.previous or self.trashed)

    def apply(self, change: Change, is_reported: Callable[[str], bool]) -> None:
        self.at_ms = max(self.at_ms, _requested_ms(change))
        self.created |= change.kind is ChangeKind.CREATE
        if change.kind in (ChangeKind.CREATE, ChangeKind.DELETE):
            self.exists = change.kind is ChangeKind.CREATE
        if label := change.requests[0].label:
            self._label(Event.of(label.text))
        for request in change.requests:
            self.has_notes |= bool(request.note)
            moves = [
                update
                for update in request.updates
                if update.old != update.new and is_reported(update.ref)
            ]
            if moves:
                self.pushes += 1
            pusher = client_of(request.actor) or request.actor
            if moves or request.label or change.kind is ChangeKind.DELETE:
                self.by.add(pusher)
            if (request.key or "").startswith(RESTORED_PUSH_KEY_PREFIX):
                self.restored += sum(not each.ref.startswith(TEMPORARY_PREFIXES) for each in moves)
                continue
            for update in moves:
                old, _ = self.refs.get(update.ref, (update.old, update.new))
                self.refs[update.ref] = (old, update.new)
                self.last[update.ref] = RefPush(pusher, request.at_ms, update.old)

    def _label(self, event: Event) -> None:
        """Applies a change's label, such as ``trashed``.
        Ignores ``erased``, because the subsequent deletion is reported."""
        if event.action == "trashed":
            self.exists = False
            self.trashed = True
        elif event.action != "erased":
            self.exists = True
            self.created = True
            self.previous = self.previous or event.previous

    def body(
        self,
        identifier: str,
        name: str,
        node_url: str,
        ref_count: int,
        object_format: ObjectFormat,
    ) -> bytes:
        """Returns the event as JSON. If changes were left out, no refs are listed, because their
        final values are unknown. Refs are also omitted after a rename or an undelete, because every
        ref would count as new."""
        listed = [] if self.changes_left_out or self.previous else sorted(self.refs)[:NAMES_MAX]
        unlisted = len(self.refs) - len(listed) + self.restored
        spelled = object_format.spelled
        data = {
            "repository": name,
            "id": identifier,
            **({"previous": self.previous} if self.previous else {}),
            "exists": self.exists,
            "created": self.created,
            "clone_url": f"{node_url}/{name}.git",
            "from": self.start,
            "to": self.end,
            "changed_at": _time_of(self.at_ms),
            "pushes": self.pushes,
            "by": sorted(self.by)[:NAMES_MAX],
            "refs": [
                {
                    "ref": ref,
                    "before": spelled(self.refs[ref][0]),
                    "after": spelled(self.refs[ref][1]),
                }
                for ref in listed
            ],
            "refs_left_out": ref_count if self.previous else unlisted,
            "changes_left_out": self.changes_left_out,
        }
        return msgspec.json.encode({"type": "repository.changed", "data": data})


class EventHistory:
    """The history of one repository on this node.
    Methods raise ``NodeError`` if it cannot be read."""

    def __init__(self, journal: Journal, repository: RepoId) -> None:
        self._journal = journal
        self._repository = repository

    async def version_at(self, at_ms: int, newest: int) -> int:
        """Returns the repository's version at time ``at_ms``, judged by request times. These times
        can be slightly out of order, so the page of history that precedes the search result is
        checked too."""
        early = await self._search(at_ms - DISORDER_MS, newest)
        found = newest if early == newest else await self._search(at_ms, newest)
        async for change in self.changes(max(early, found - PAGE), found):
            if _requested_ms(change) >= at_ms:
                return change.base.version
        return found

    async def _search(self, at_ms: int, newest: int) -> int:
        """Finds the last version requested before ``at_ms``.
        Most repositories are idle, so ``newest`` is tried first."""
        low = 0
        high = newest
        tried = newest
        while low < high:
            (change,) = await self._page(tried - 1, 1)
            if _requested_ms(change) < at_ms:
                low = tried
            else:
                high = tried - 1
            tried = (low + high + 1) // 2
        return low

    async def arrival(self, start: int, end: int, is_foreign: Callable[[str], bool]) -> int:
        """Returns the version before the last rename away from a foreign name, or ``start`` if
        there is no such rename."""
        async for change in self.changes(start, end):
            label = change.requests[0].label
            if label and is_foreign(Event.of(label.text).previous):
                start = change.base.version
        return start

    async def movement(
        self, start: int, end: int, deleted_at: int, refs: Sequence[str] = ()
    ) -> Movement:
        """Returns what changed between two versions. ``deleted_at``, the version of the last
        deletion, is at most ``end``. If there are patterns in ``refs``, the pushes to all other
        refs are ignored."""
        matches = lookup(dict.fromkeys(refs, "reported"))

        def is_reported(ref: str) -> bool:
            return not ref.startswith(HIDDEN_PREFIX) and (not refs or bool(matches(ref)))

        moved = Movement(start, end, deleted=start < deleted_at)
        updates = 0
        after = end - 1 if deleted_at == end else max(start, deleted_at)
        async for change in self.changes(after, min(end, after + CHANGES_MAX)):
            moved.apply(change, is_reported)
            moved.changes_left_out = end - change.position.version
            updates += change.update_count
            if updates >= UPDATES_MAX:
                break
        return moved

    async def changes(self, after: int, last: int) -> AsyncGenerator[Change]:
        while after < last:
            for change in await self._page(after, min(PAGE, last - after)):
                after += 1
                yield change

    async def _page(self, after: int, limit: int) -> list[Change]:
        changes = [
            entry.change for entry in await self._journal.history(self._repository, after, limit)
        ]
        if (
            not changes
            or changes[0].base.version != after
            or changes[-1].position.version != after + len(changes)
        ):
            raise ReadUnavailable(f"this node's history is incomplete after version {after}")
        return changes


def _time_of(at_ms: int) -> str:
    """All results have the same length, so receivers can compare them as text."""
    at = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=at_ms)
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _requested_ms(change: Change) -> int:
    return max(request.at_ms for request in change.requests)

"""A repository's refs, and a draft of them for building or checking a change. Both read only the
refs that change.

A draft reports why an update is impossible (a wrong old value, or a directory/file conflict), in
git's own words.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Self

from node.protocol.model.change import RefUpdate
from node.protocol.model.default_branch import choose_default
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.reasons import Reason
from node.protocol.model.table import Table


@dataclass(frozen=True, slots=True)
class Ref:
    """A ref's object ID and, for an annotated tag, its peeled object ID."""

    oid: Oid
    peeled: Oid | None = None

    def __str__(self) -> str:
        return f"{self.oid} {self.peeled or '-'}"


class RefTable(Table[RefName, Ref]):
    """A repository's refs.
    ``folders`` counts the refs below each folder, and ``branches`` those below ``refs/heads``."""

    __slots__ = ("branches", "folders")

    def __init__(self, refs: Mapping[RefName, Ref] | None = None) -> None:
        super().__init__(refs)
        self.branches = sum(ref.startswith("refs/heads/") for ref in self)
        counts = Counter(parent for ref in self for parent in _parents(ref))
        self.folders = Table[RefName, int](counts)

    @property
    def resident(self) -> RefTable:
        """The refs that are kept in memory and written to git's files.
        Only a long repository list omits some refs (N7)."""
        return self

    def part(self, start: int, end: int) -> list[tuple[RefName, Ref]]:
        """Return a slice of ``items``."""
        return list(islice(self.items(), start, end))

    def changed(self, changes: Mapping[RefName, Ref | None]) -> Self:
        counts: dict[RefName, int] = {}
        branches = self.branches
        for ref, value in changes.items():
            exists = value is not None
            if exists == (ref in self):
                continue
            step = 1 if exists else -1
            if ref.startswith("refs/heads/"):
                branches += step
            for parent in _parents(ref):
                counts[parent] = counts.get(parent, self.folders.get(parent, 0)) + step

        twin = super().changed(changes)
        twin.folders = self.folders
        if counts:
            folder_changes = {name: count or None for name, count in counts.items()}
            twin.folders = self.folders.changed(folder_changes)
        twin.branches = branches
        return twin


EMPTY = RefTable()


class Draft:
    """A tentative view of the refs and HEAD, to which requests are applied one after another."""

    def __init__(self, refs: RefTable, head: RefName) -> None:
        self.head = head
        self._refs = refs
        self._changes: dict[RefName, Ref | None] = {}
        self._more_below: dict[RefName, int] = {}

    def copy(self) -> Draft:
        """Return an independent copy, on which updates can be tried."""
        twin = Draft(self._refs, self.head)
        twin._changes = {**self._changes}
        twin._more_below = {**self._more_below}
        return twin

    def refuses(self, update: RefUpdate) -> str | None:
        """Return why this update cannot be applied, or ``None`` if it can."""
        current = self._get(update.ref)
        if update.old != (current.oid if current else ZERO_OID):
            return _stale(update, current)
        if update.deletes:
            if current and update.ref == self.head:
                return "deletion of the current branch prohibited"
            return None
        return None if current else self._conflict(update.ref)

    def apply(self, update: RefUpdate) -> None:
        """Apply ``update``, which must have passed ``refuses``."""
        existed = update.old != ZERO_OID
        exists = update.new != ZERO_OID
        if exists != existed:
            step = 1 if exists else -1
            for parent in _parents(update.ref):
                self._more_below[parent] = self._more_below.get(parent, 0) + step
        self._changes[update.ref] = value_of(update)

    def refuses_head(self, head: RefName | None) -> str | None:
        """Return why HEAD cannot point to ``head``, or ``None``.
        HEAD moves only to an existing branch."""
        if head is None or (self._get(head) and head.startswith("refs/heads/")):
            return None
        return f"{head} is not a branch here: push it first"

    def point_head(self, head: RefName | None) -> None:
        """Move HEAD, unless ``head`` is ``None``."""
        self.head = head or self.head

    def head_after(self) -> RefName | None:
        """Return a new target for HEAD if HEAD names a missing branch and a suitable one exists.
        Otherwise return ``None``."""
        if self._get(self.head):
            return None
        changed_branches = (ref for ref in self._changes if ref.startswith("refs/heads/"))
        if not self._refs.branches and not any(changed_branches):
            return None
        return choose_default(self._below("refs/heads"))

    def _get(self, ref: RefName) -> Ref | None:
        return self._changes[ref] if ref in self._changes else self._refs.get(ref)

    def _below(self, folder: str) -> Iterable[RefName]:
        """Return the refs below ``folder``. This scans all refs."""
        start = f"{folder}/"
        return (
            ref for ref in (*self._refs, *self._changes) if ref.startswith(start) and self._get(ref)
        )

    def _conflict(self, ref: RefName) -> str | None:
        """Return why ``ref`` conflicts with an existing ref, if it does.
        A name cannot be both a directory and a file."""
        for parent in _parents(ref):
            # A folder that this draft added to is not a ref.
            if self._more_below.get(parent, 0) <= 0 and self._get(parent):
                return f"cannot create '{ref}': '{parent}' exists"
        refs_below = self._refs.folders.get(ref, 0) + self._more_below.get(ref, 0)
        if not refs_below:
            return None
        child = next(iter(self._below(ref)))
        return f"cannot create '{ref}': '{child}' exists"


def value_of(update: RefUpdate) -> Ref | None:
    return None if update.new == ZERO_OID else Ref(update.new, update.peeled)


def _stale(update: RefUpdate, current: Ref | None) -> str:
    if current is None:
        return Reason.REF_ABSENT.sentence()
    # Readers see this reason, and must not learn the ref's value.
    if update.ref.startswith(f"{HIDDEN_PREFIX}metadata/"):
        return "another node has written statuses, releases or pull requests first"
    if update.old == ZERO_OID:
        return Reason.REF_EXISTS.sentence(current.oid[:10])
    return Reason.REF_MOVED.sentence(
        note=f" (stale: it is at {current.oid[:10]}, not {update.old[:10]})"
    )


def _parents(ref: RefName) -> Iterable[RefName]:
    """``refs/heads/a/b`` → ``refs/heads/a``. The namespaces are not refs, and are left out."""
    parts = ref.split("/")
    if len(parts) <= 3:
        return ()
    return (RefName("/".join(parts[:n])) for n in range(3, len(parts)))

"""The on-disk store of names and rights (N7), with its files in memory, so that it runs in
simulated time."""

from bisect import bisect_right
from collections import Counter
from dataclasses import replace

from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import stays_on_disk
from node.storage.journal.tables.stored_refs import StoredRefs


class _NoRows:
    """Implements ``stored_refs.Rows`` for tables that keep all their tags in the last layer."""

    @property
    def newest(self):
        return self

    def get(self, name):
        return None

    def page(self, folder, after):
        return {}, None

    def changed_since(self):
        return set()


_NO_ROWS = _NoRows()


def as_loaded(register: Register) -> Register:
    """Gives ``gitquorum/access`` the kind of ref table with which the real journal would load
    it."""
    refs = register.refs
    if register.repository != ACCESS_REPOSITORY.key:
        return register
    listed = RefTable({name: ref for name, ref in refs.items() if stays_on_disk(name)})
    resident = RefTable({name: ref for name, ref in refs.items() if name not in listed})
    return replace(
        register, refs=StoredRefs(resident, _NO_ROWS, dict(listed), listed.count, listed.sum)
    )


class MemoryIndexFile:
    """Implements ``ports.IndexFile``."""

    def __init__(self):
        self.position = None
        self.damaged = False
        self.blobs = {}
        self._references = Counter()
        self._terms = []

    def terms(self, after, before, limit):
        first = bisect_right(self._terms, after)
        return [term for term in self._terms[first : first + limit] if term < before]

    def blob(self, oid):
        return self.blobs.get(oid)

    async def save(self, changes, blobs, references, position):
        self._terms = sorted(term for term in {*self._terms, *changes} if changes.get(term, True))
        self.blobs |= blobs
        self._references.update(references)
        for oid in references:
            if self._references[oid] <= 0:
                del self.blobs[oid]
        self.position = position

    async def check(self):
        pass


class MemoryIndexFolder:
    """Implements ``ports.IndexFolder``. It outlives its node, as a disk does."""

    file = None

    async def open(self):
        return self.file if self.file and self.file.position else None

    async def create(self):
        self.file = MemoryIndexFile()
        return self.file

    async def close(self):
        pass

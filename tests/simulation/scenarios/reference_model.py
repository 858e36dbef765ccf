"""Computes the repository's value at every version from the full history, with plain dictionaries
(K1, K3, K6, L5).

It shares no arithmetic with ``Register.applied``. Each value is computed from scratch, without a
running sum.
"""

from collections.abc import Iterable, Mapping

from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import Digest, RefName
from node.protocol.model.lfs import FileTable, ListedFile, Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import DEFAULT_HEAD, ListedPack, Register
from node.protocol.model.table import Table
from tests.simulation.scenarios.values import POINTERS


class ReferenceModel:
    """A reference model of the repository.
    ``apply`` must be called once for every committed change, in order."""

    def __init__(self, voters: VoterSet) -> None:
        self.values: dict[int, Digest] = {}
        self.deleted_at_version = 0
        self.voters = voters
        self.in_force = {0: voters}
        """The voter set in force at each version."""
        self.labeled = 0
        self._exists = False
        self._name = ""
        self._head = DEFAULT_HEAD
        self._refs: dict[RefName, Ref] = {}
        self._packs: dict[str, ListedPack] = {}
        self._joined: dict[str, set[str]] = {}
        """Maps a pack from a repack or sweep to its objects.
        A pushed pack has just one object, with the same name."""
        self._marked = 0
        self._stays: dict[int, set[str]] = {}
        """Maps the version of each GC mark phase to the objects that were reachable at that
        version."""
        self._had: set[str] = set()
        """Every object added since the repository was created.
        A ref value counts as an object only if it is in this set."""
        self._files: dict[Digest, ListedFile] = {}
        self._dropped = 0
        self.locks: dict[str, Lock] = {}

    def apply(self, change: Change) -> str:
        """Applies a change. Returns a description of the problem if the change is invalid."""
        position = change.position
        before = self.objects(self._packs)
        if change.kind is ChangeKind.CREATE:
            self._name = change.name
            self._head = change.requests[0].head or DEFAULT_HEAD
        elif change.kind is ChangeKind.DELETE:
            self._refs = {}
            self._packs = {}
            self.deleted_at_version = position.version
            self._marked = 0
            self._had = set()
            self._files = {}
            self._dropped = 0
            self.locks = {}
        elif change.kind is ChangeKind.MARK:
            self._stays[position.version] = self.reached(self._refs) & before
            self._marked = position.version
        elif handover := change.requests[0].handover:
            wrong = self._hand_over(handover.new)
            if wrong:
                return wrong
        elif label := change.requests[0].label:
            if label.version <= self.labeled:
                return "does not raise the label"
            self.labeled = label.version
        else:
            for request in change.requests:
                self._do(request, position.version, change.kind)
        self.in_force[position.version] = self.voters
        self._exists = change.kind is ChangeKind.CREATE or (
            self._exists and change.kind is not ChangeKind.DELETE
        )
        tables = RefTable(dict(self._refs)), Table(dict(self._packs))
        value = self.values[position.version] = Register(
            change.repository,
            self.voters,
            position,
            self._exists,
            self._name,
            self._head,
            tables[0],
            self.deleted_at_version,
            tables[1],
            self._marked,
            FileTable(self._files),
            self._dropped,
            Table(self.locks),
            self.labeled,
        ).value
        after = self.objects(self._packs)
        self._had |= after
        lost = self.reached(self._refs) & self._had - after
        if lost:
            return f"leaves a ref without its object {min(lost)}"
        if any(
            POINTERS[name] not in self._files for name in self.reached(self._refs) & POINTERS.keys()
        ):
            return "leaves a pointer without its large file"
        if change.kind is ChangeKind.PACK and after != before:
            return "joins packs, and the repository has other objects than before"
        # The change from ``values.creation`` has no value to compare.
        prepared = change.txns == ("t0",)
        return (
            ""
            if prepared or change.value == value
            else "names another value than all history leads to"
        )

    def _hand_over(self, new: VoterSet) -> str:
        old = self.voters
        self.voters = new
        if new.number != old.number + 1 or new.nodes_version < old.nodes_version:
            return "hands over by outdated knowledge"
        newcomers = set(new.nodes) - set(old.nodes)
        return (
            "brings several new voters at once" if len(newcomers) > 1 and len(old.nodes) > 1 else ""
        )

    def _do(self, request: Request, version: int, kind: ChangeKind) -> None:
        self._head = request.head or self._head
        for update in request.updates:
            self._refs[update.ref] = Ref(update.new, update.peeled)
            if update.deletes:
                del self._refs[update.ref]
        if lfs := request.lfs:
            self._files = {
                name: each for name, each in self._files.items() if name not in lfs.drops
            }
            self._files |= {file.sha256: ListedFile(file, version) for file in lfs.adds}
            self._dropped = version if lfs.drops else self._dropped
            self.locks = {path: lock for path, lock in self.locks.items() if lock != lfs.unlocks}
            self.locks |= (
                {lfs.locks.path: lfs.locks}
                if lfs.locks and lfs.locks.path not in self.locks
                else {}
            )
        for name in request.replaces:
            self._packs.pop(name, None)
        for pack in request.packs:
            self._packs[pack.name] = ListedPack(pack, version)
            if kind is ChangeKind.PACK:
                self._joined[pack.name] = self.objects(request.replaces)
            elif kind is ChangeKind.SWEEP:
                self._joined[pack.name] = self._stays[request.marked]

    def objects(self, packs: Iterable[str]) -> set[str]:
        return {each for name in packs for each in self._joined.get(name, (name,))}

    @staticmethod
    def reached(refs: Mapping[RefName, Ref]) -> set[str]:
        return {f"pack-{ref.oid}" for ref in refs.values()}

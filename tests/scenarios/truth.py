"""The value at every version, computed from all history with plain dictionaries (K1, K6).

It shares no arithmetic with ``Register.applied``: each value gets new tables, so no running sum is carried over.
"""

from node.protocol.change import Change, ChangeKind, Request
from node.protocol.ids import Digest, RefName
from node.protocol.quorum import VoterSet
from node.protocol.refs import Ref, RefTable
from node.protocol.register import DEFAULT_HEAD, Listed, Register
from node.protocol.table import Table


class Truth:
    """``take`` gets every committed change once, in order."""

    def __init__(self, voters: VoterSet) -> None:
        self.values: dict[int, Digest] = {}
        self.deleted_at_version = 0
        self._voters = voters
        self._name, self._head = "", DEFAULT_HEAD
        self._refs: dict[RefName, Ref] = {}
        self._packs: dict[str, Listed] = {}
        self._joined: dict[str, set[str]] = {}
        """The objects of each joined pack. A pushed pack has one object: its name."""

    def take(self, change: Change) -> str:
        """What is wrong with the change, if anything."""
        position, before = change.position, self._objects()
        if change.kind is ChangeKind.CREATE:
            self._name, self._head = change.name, change.requests[0].head or DEFAULT_HEAD
        elif change.kind is ChangeKind.DELETE:
            self._refs, self._packs, self.deleted_at_version = {}, {}, position.version
        else:
            for request in change.requests:
                self._do(request, position.version)
        exists, tables = change.kind is not ChangeKind.DELETE, (RefTable(dict(self._refs)), Table(dict(self._packs)))
        value = self.values[position.version] = Register(
            change.repository,
            self._voters,
            position,
            exists,
            self._name,
            self._head,
            tables[0],
            self.deleted_at_version,
            tables[1],
        ).value
        if change.kind is ChangeKind.PACK and self._objects() != before:
            return "joins packs, and the repository has other objects than before"
        prepared = change.txns == ("t0",)  # ``values.creation`` names no value
        return "" if prepared or change.value == value else "names another value than all history leads to"

    def _do(self, request: Request, version: int) -> None:
        self._head = request.head or self._head
        for update in request.updates:
            self._refs[update.ref] = Ref(update.new, update.peeled)
            if update.deletes:
                del self._refs[update.ref]
        for name in request.replaces:
            self._packs.pop(name, None)
        for pack in request.packs:
            self._packs[pack.name] = Listed(pack, version)
            if request.replaces:
                self._joined[pack.name] = {each for name in request.replaces for each in self._joined.get(name, (name,))}

    def _objects(self) -> set[str]:
        return {each for name in self._packs for each in self._joined.get(name, (name,))}

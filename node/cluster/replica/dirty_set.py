"""Tracks the repositories that were changed or checked since pack maintenance last ran, so that
maintenance need not poll."""

import asyncio
from dataclasses import dataclass

from node.protocol.model.change import REPLACING, ChangeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register

MOVES_MAX = 4096
"""The queue limit. Each entry stays for a second.
If the queue is full, a repository waits until its next change or scrub."""


@dataclass(slots=True)
class DirtyEntry:
    """What happened to one repository."""

    register: Register
    changed: bool = False
    checked: bool = False
    walked: bool = False
    """Whether git has verified, during a scrub, that every object is present."""
    marked: bool | None = None
    """Whether this node coordinated the start of a garbage collection.
    The value is ``None`` if none has started."""
    collected: bool = False
    """A garbage collection may have ended."""
    replaced: bool = False
    """Packs may have been removed from the repository's list."""
    mine: bool = False
    """Whether this node coordinated the last change, and therefore owns the current round."""
    filled: bool | None = None
    """Whether this node coordinated the change that raised the pack count to ``packs_full``.
    It is ``None`` until then."""


class DirtySet:
    """Collects the repositories on this node that pack maintenance should examine."""

    def __init__(self, packs_full: int) -> None:
        self.wanted = True
        self._packs_full = packs_full
        self._moves: dict[RepoId, DirtyEntry] = {}
        self._came = asyncio.Event()

    def changed(self, register: Register, kind: ChangeKind | None, *, mine: bool) -> None:
        """Record a committed change.
        ``kind`` is ``None`` for a snapshot, which may have skipped changes of any kind."""
        if register.repository in self._moves:
            move = self._moves[register.repository]
        else:
            move = self._new(register)
        move.register = register
        move.changed = True
        move.mine = mine
        if kind is not ChangeKind.UPDATE:
            if kind is None or kind in REPLACING:
                move.replaced = True
                move.filled = None
            # A new voter must resume any unfinished garbage collection.
            move.checked |= kind is ChangeKind.HANDOVER
            if kind is ChangeKind.MARK:
                move.marked = mine
            move.collected |= kind is ChangeKind.SWEEP or (kind is None and register.marked > 0)
        if move.filled is None and register.packs.count >= self._packs_full:
            move.filled = mine

    def checked(self, register: Register) -> None:
        """Request a check for obsolete packs.
        A scrub, a rejoin and the first git process after startup all trigger this."""
        move = self._moves.get(register.repository) or self._new(register)
        move.checked = True

    def walked(self, register: Register) -> None:
        move = self._moves.get(register.repository) or self._new(register)
        move.walked = True

    def _new(self, register: Register) -> DirtyEntry:
        move = DirtyEntry(register)
        if self.wanted and len(self._moves) < MOVES_MAX:
            self._moves[register.repository] = move
            self._came.set()
        return move

    async def wait(self) -> None:
        await self._came.wait()

    def drain(self) -> list[DirtyEntry]:
        moves = self._moves
        self._moves = {}
        self._came.clear()
        return list(moves.values())

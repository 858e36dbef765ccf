"""Sends one update to a mirror's target: first the large files, then a long history in pieces, and
then the refs."""

import random
from collections.abc import Callable, Collection, Mapping, Sequence

from node.ports.mirrors import Cause, MirrorEdges, MirrorFailed, ReadFile, RefWrite, Remote
from node.protocol.model.ids import ZERO_OID, Digest, Oid
from node.protocol.model.names import PIECES_PREFIXES
from node.protocol.model.register import Register

PIECE_BYTES = 500 * 1024**2
"""GitHub accepts 2 GiB in one push. A piece is measured as it is stored, and grows if the bases of
its deltas are in other pieces."""
PIECE_PREFIX = f"{PIECES_PREFIXES[0]}mirror/"
"""A temporary ref holds each piece at the target, so that no branch shows an older commit.
Its name ends with its value."""
FILES_PER_BATCH = 100
REFS_PER_PUSH = 500
RETRIES_MAX = 32
"""The number of further pushes with which one update separates refused refs from the others."""


class Writer:
    """Methods raise ``MirrorFailed``, ``NodeError`` and whatever ``check`` raises."""

    def __init__(
        self,
        edges: MirrorEdges,
        register: Register,
        remote: Remote,
        theirs: Mapping[str, Oid],
        check: Callable[[], None],
    ) -> None:
        """``check`` is called before each request, and raises if the update must stop."""
        self._edges = edges
        self._register = register
        self._remote = remote
        self._theirs = theirs
        self._check = check
        self._pieces = {oid for ref, oid in theirs.items() if ref == PIECE_PREFIX + oid}

    async def send_files(
        self,
        tips: Collection[Oid],
        known: Collection[Oid],
        owed: Collection[Digest],
        read: ReadFile,
    ) -> set[Digest]:
        """Uploads the large files that the new history points to, those that an earlier update has
        ``owed``, and no others. Returns those that this repository lacks."""
        listed = self._register.files
        names = set(owed)
        if tips:
            names |= await self._edges.outgoing.pointed_to(self._register, tips, known)
        files = [listed[name].file for name in sorted(names) if name in listed]
        for first in range(0, len(files), FILES_PER_BATCH):
            self._check()
            batch = files[first : first + FILES_PER_BATCH]
            await self._edges.targets.upload(self._remote, batch, read)
        return {name for name in names if name not in listed}

    async def send_refs(self, writes: Sequence[RefWrite]) -> dict[str, str]:
        """Returns the refs that the target has refused, each with the reason."""
        await self._send_pieces({each.new for each in writes} - {ZERO_OID})

        # A deletion may make room for a new ref, as that of a does for a/b. An empty repository
        # takes the first branch that it gets for its default.
        deletions = [each for each in writes if each.new == ZERO_OID]
        updates = [each for each in writes if each.new != ZERO_OID]
        head = [each for each in updates if each[:2] == (self._register.head, ZERO_OID)]
        refused: dict[str, str] = {}
        for group in (deletions, head, [each for each in updates if each not in head]):
            refused |= await self._push_all(group)
        refused = await self._separate([each for each in writes if each.ref in refused], refused)
        if not refused:
            pieces = [RefWrite(PIECE_PREFIX + oid, oid, ZERO_OID) for oid in sorted(self._pieces)]
            refused = await self._push_all(pieces)
        return refused

    async def _send_pieces(self, tips: set[Oid]) -> None:
        if not tips or self._register.pack_bytes <= PIECE_BYTES:
            return
        known = set(self._theirs.values())
        outgoing = self._edges.outgoing
        while piece := await outgoing.next_piece(self._register, tips, known, PIECE_BYTES):
            refused = await self._push_all([RefWrite(PIECE_PREFIX + piece, ZERO_OID, piece)])
            if refused:
                raise refusal_of(refused)
            known.add(piece)
            self._pieces.add(piece)

    async def _separate(self, writes: list[RefWrite], refused: dict[str, str]) -> dict[str, str]:
        """Pushes refused refs again in ever smaller groups, because a hook at the target refuses a
        whole push for one ref. The order is random, so that no ref always misses the limit."""
        groups = [random.sample(writes, len(writes))] if len(writes) > 1 else []
        retries = 0
        while groups and retries < RETRIES_MAX:
            group = groups.pop()
            for half in (group[: len(group) // 2], group[len(group) // 2 :]):
                retries += 1
                again = await self._push_all(half)
                for each in half:
                    del refused[each.ref]
                refused |= again
                if len(again) > 1:
                    groups.append([each for each in half if each.ref in again])
        return refused

    async def _push_all(self, writes: Sequence[RefWrite]) -> dict[str, str]:
        refused: dict[str, str] = {}
        for first in range(0, len(writes), REFS_PER_PUSH):
            self._check()
            batch = writes[first : first + REFS_PER_PUSH]
            refused |= await self._edges.outgoing.push(self._register, self._remote, batch)
        return refused


def refusal_of(refused: Mapping[str, str]) -> MirrorFailed:
    return MirrorFailed(
        Cause.REFS_REFUSED,
        f"the target refuses {some_refs(sorted(refused))} ({refused[min(refused)]}): "
        "allow the push there, for example in its branch protection",
    )


def some_refs(refs: Sequence[str]) -> str:
    return refs[0] + (f" and {len(refs) - 1:,} more" if len(refs) > 1 else "")

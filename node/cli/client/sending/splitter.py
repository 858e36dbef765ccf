"""Splits a history into packs that each fit into one push.

A node accepts a pack only if all referenced objects are present. So the history is split between
commits, oldest first. If one commit or tag is too large, its files are sent first, in temporary
trees. Pack sizes are estimated from the object sizes on disk. A delta grows if its base is in
another piece, so a piece may turn out too large. Such a piece is split in half.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.client.sending.local import LocalRepository

PIECE_BYTES_MAX = 512 * 1024**2
"""An interruption loses at most one piece, so pieces stay small even if the nodes would accept
more."""
BLOCK_BYTES = 1024**2


@dataclass(frozen=True, slots=True)
class Piece:
    pack: Path
    """The next piece overwrites this file."""
    tips: set[str]
    """Every object in the pack is reachable from these objects."""


@dataclass(slots=True)
class _Commit:
    oid: str
    parents: list[str]
    size_bytes: int = 0
    """The on-disk size of the commit, plus the trees and files first introduced by it."""


class _TooLarge(Exception):
    """Ends ``git pack-objects`` as soon as its output exceeds the limit."""


class Splitter:
    def __init__(
        self,
        local: LocalRepository,
        held: Iterable[str],
        pack_bytes_max: int,
        scratch: Path,
        *,
        may_exceed: bool = False,
    ) -> None:
        """``held`` lists the objects that the destination's refs point to.
        Packs are written to the ``scratch`` file. With ``may_exceed``, an object that cannot be
        split is sent even if it is above the limit."""
        self._may_exceed = may_exceed
        self.total_bytes = 0
        """The estimated size of all pieces. It is set before the first piece is yielded."""
        self._local = local
        self._offered = set(held)
        self._held = local.present(self._offered)
        self._bytes_max = pack_bytes_max
        self._piece_bytes = min(pack_bytes_max * 3 // 4, PIECE_BYTES_MAX)
        self._scratch = scratch
        self._lacking: list[_Commit] = []
        """The missing commits, as listed by ``whole()``.
        ``pieces()`` reuses the list, as walking a long history is slow."""

    def whole(self, tips: set[str]) -> Path | None:
        """Builds one pack with every object that the destination needs for ``tips``.
        Returns ``None`` if it is too large."""
        # An estimate is cheaper than writing a pack that is too large.
        if self._local.packed_bytes() > self._bytes_max:
            self._lacking = self._commits(tips)
            if sum(commit.size_bytes for commit in self._lacking) > self._bytes_max:
                return None
        return self._pack(tips)

    def pieces(self, tips: set[str]) -> Iterator[Piece]:
        """Yields the pieces in order. Call it only after ``whole()`` has returned ``None`` for the
        same tips.

        The caller must store the pieces in order, and move each pack file before requesting the
        next piece. The last piece has no tips. It contains the remaining tags, and is pushed
        together with the refs.
        """
        commits = self._lacking or self._commits(tips)
        self.total_bytes = sum(commit.size_bytes for commit in commits)
        for group in self._groups((commit, commit.size_bytes) for commit in commits):
            yield from self._of_commits(group)
        rest = self._pack(tips)
        if not rest:
            yield from self._of_tips(sorted(tips - self._held))
            rest = self._pack(())
        assert rest is not None
        yield Piece(rest, set())

    def _of_commits(self, commits: Sequence[_Commit]) -> Iterator[Piece]:
        parents = {parent for commit in commits for parent in commit.parents}
        tips = {commit.oid for commit in commits} - parents
        pack = self._pack(tips) if commits[0].size_bytes <= self._bytes_max else None
        if pack:
            yield self._piece(pack, tips)
        elif len(commits) > 1:
            for half in _halves(commits):
                yield from self._of_commits(half)
        else:
            yield from self._of_large_object(commits[0].oid)

    def _of_tips(self, tips: Sequence[str]) -> Iterator[Piece]:
        pack = self._pack(tips)
        if pack:
            yield self._piece(pack, set(tips))
        elif len(tips) > 1:
            for half in _halves(tips):
                yield from self._of_tips(half)
        else:
            yield from self._of_large_object(tips[0])

    def _of_large_object(self, tip: str) -> Iterator[Piece]:
        """Splits a large commit, tag or tree. Its files go first, in temporary trees.
        A rerun skips trees already sent."""
        objects = self._sizes(
            self._local.lines(
                "rev-list", "--objects", "--no-object-names", "--stdin", given=self._range([tip])
            )
        )
        for group in self._groups(
            sorted((oid, size) for oid, kind, size in objects if kind == "blob")
        ):
            yield from self._of_blobs(group)
        yield self._indivisible(tip, f"object {tip} without its files")

    def _of_blobs(self, blobs: Sequence[str]) -> Iterator[Piece]:
        tree = self._local.run("mktree", given=(f"100644 blob {oid}\t{oid}" for oid in blobs))
        if tree in self._offered:
            self._held.add(tree)
        elif len(blobs) == 1:
            yield self._indivisible(tree, f"the file with object ID {blobs[0]}")
        elif pack := self._pack([tree]):
            yield self._piece(pack, {tree})
        else:
            for half in _halves(blobs):
                yield from self._of_blobs(half)

    def _indivisible(self, tip: str, what: str) -> Piece:
        pack = self._pack([tip], limited=not self._may_exceed)
        if not pack:
            raise CommandError(
                f"{what} does not fit into one push, and the limit is {self._bytes_max:,} bytes; "
                "raise pack_bytes_max on the nodes"
            )
        return self._piece(pack, {tip})

    def _piece(self, pack: Path, tips: set[str]) -> Piece:
        self._held |= tips
        return Piece(pack, tips)

    def _commits(self, tips: set[str]) -> list[_Commit]:
        """Returns the commits that the destination lacks, parents first."""
        order = ("rev-list", "--topo-order", "--reverse", "--stdin")
        wanted = self._range(tips)
        lines = map(str.split, self._local.lines(*order, "--parents", given=wanted))
        commits = {oid: _Commit(oid, parents) for oid, *parents in lines}
        objects = self._local.lines(
            *order, "--objects", "--in-commit-order", "--no-object-names", given=wanted
        )
        current = None
        for oid, kind, size in self._sizes(objects):
            current = commits.get(oid, current)
            if current and kind != "tag":
                current.size_bytes += size
        return list(commits.values())

    def _sizes(self, oids: Iterable[str]) -> Iterator[tuple[str, str, int]]:
        fields = "--batch-check=%(objectname) %(objecttype) %(objectsize:disk)"
        for oid, kind, size in map(
            str.split, self._local.lines("cat-file", "--buffer", fields, given=oids)
        ):
            yield oid, kind, int(size)

    def _groups[Item](self, sized: Iterable[tuple[Item, int]]) -> Iterator[list[Item]]:
        group: list[Item] = []
        total = 0
        for item, size in sized:
            if group and total + size > self._piece_bytes:
                yield group
                group = []
                total = 0
            group.append(item)
            total += size
        if group:
            yield group

    def _range(self, tips: Iterable[str]) -> list[str]:
        return [*sorted(tips), *(f"^{oid}" for oid in sorted(self._held))]

    def _pack(self, tips: Iterable[str], *, limited: bool = True) -> Path | None:
        arguments = "pack-objects", "--revs", "--stdout", "--delta-base-offset", "--quiet"
        with suppress(_TooLarge):
            with (
                self._scratch.open("wb") as file,
                self._local.reading(*arguments, given=self._range(tips)) as output,
            ):
                while block := output.read(BLOCK_BYTES):
                    file.write(block)
                    if limited and file.tell() > self._bytes_max:
                        raise _TooLarge
            return self._scratch
        return None


def _halves[Item](items: Sequence[Item]) -> tuple[Sequence[Item], Sequence[Item]]:
    return items[: len(items) // 2], items[len(items) // 2 :]

"""Blocking git queries that tell which objects some roots reach.

They read the bitmap if there is one. So no answer may decide which objects a repository can do
without (K5). Object names are streamed, so a node's memory does not grow with the repository.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import IO

from node.common.ports.packing import Surplus
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid
from node.storage.git.packs.pack_files import pack_base
from node.storage.git.packs.packfile import Pack
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.read import lfs_pointers

READ_BYTES = 1024**2

_COMMITS = ("rev-list", "--use-bitmap-index", "--no-object-names")
_OBJECTS = (*_COMMITS, "--objects")
_DIGITS = "0123456789abcdef"


def reached_among(
    scratch: ScratchRepository, repository: Path, names: Collection[str], roots: Collection[Oid]
) -> dict[str, bool]:
    """Implements ``ObjectReader.reached``."""
    scratch.borrow(repository)
    names = list(names)
    answers = scratch.git(["cat-file", "--buffer", "--batch-check"], names).splitlines()
    oids = dict[str, str]()
    commits = set[str]()
    for name, answer in zip(names, answers, strict=True):
        oid, kind, *size = answer.split()
        if size:
            oids[name] = oid
        if kind == "commit":
            commits.add(oid)
    if not oids:
        return {}

    # This query is quick, but git may list an object although a root reaches it.
    revisions = chain(oids.values(), (f"^{root}" for root in roots))
    doubtful = _listed(scratch, _OBJECTS, revisions, oids.values())
    if doubtful and roots:
        doubtful -= _listed(scratch, _COMMITS if doubtful <= commits else _OBJECTS, roots, doubtful)
    return {name: oid not in doubtful for name, oid in oids.items()}


def _listed(
    scratch: ScratchRepository,
    command: Sequence[str],
    revisions: Iterable[str],
    oids: Iterable[str],
) -> set[str]:
    """Returns those of ``oids`` that the command lists. It skips revisions that are missing."""
    wanted = set(oids)

    def select(listing: IO[bytes]) -> set[str]:
        found = set[str]()
        for batch in _batches(listing):
            found |= wanted.intersection(batch)
        return found

    return scratch.read([*command, "--ignore-missing", "--stdin"], select, revisions)


def surplus_of(
    scratch: ScratchRepository,
    repository: Path,
    packs: Sequence[PackRef],
    roots: Collection[Oid],
    with_files: bool,
) -> Surplus:
    """Implements ``Repacker.surplus``."""
    scratch.borrow(repository)
    for digit in _DIGITS:
        (scratch.folder / digit).touch()
    if roots:
        scratch.read([*_OBJECTS, "--stdin"], partial(_spool, scratch.folder), roots)

    mixed = set[PackRef]()
    for digit, reached in _spooled(scratch.folder):
        for pack in set(packs) - mixed:
            if not reached.issuperset(_names(repository, pack, digit)):
                mixed.add(pack)
    if not (mixed and with_files):
        return Surplus(mixed)

    pointers = lfs_pointers.in_scratch_packs(scratch)
    files = set(pointers.values())
    for _, reached in _spooled(scratch.folder):
        files.difference_update(file for oid, file in pointers.items() if oid in reached)
    return Surplus(mixed, files)


def _spool(folder: Path, listing: IO[bytes]) -> None:
    """Writes each name to the file that is named after its first digit."""
    for batch in _batches(listing):
        batch.sort()
        starts = [bisect_left(batch, digit) for digit in _DIGITS]
        for digit, (start, end) in zip(_DIGITS, pairwise([*starts, len(batch)]), strict=True):
            with (folder / digit).open("a") as file:
                file.write(" ".join(batch[start:end]) + " ")


def _spooled(folder: Path) -> Iterator[tuple[str, set[str]]]:
    for digit in _DIGITS:
        yield digit, set((folder / digit).read_text().split())


def _names(repository: Path, pack: PackRef, digit: str) -> list[str]:
    """Returns the names of the pack's objects that begin with this digit."""
    first = int(digit, 16) * 16
    with Pack(pack_base(repository, pack), pack.object_format) as opened:
        names = opened.names(first, first + 16)
    return names.hex(" ", pack.object_format.oid_bytes).split()


def _batches(listing: IO[bytes]) -> Iterator[list[str]]:
    while piece := listing.read(READ_BYTES):
        yield (piece + listing.readline()).decode().split()

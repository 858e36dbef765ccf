"""Repacks packs or collects their garbage with git in a scratch repository
(``scratch_repository.py``), and verifies the result (K2, K3).

The scratch repository links only the chosen packs, so git cannot add other objects. Verification
depends only on checksums, so its result is the same on every node and at any time.
"""

import asyncio
import os
import struct
from collections.abc import Callable, Collection, Iterable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from hashlib import file_digest
from itertools import product
from pathlib import Path

from node.common.ports.errors import PackRefused
from node.common.ports.object_checker import INDEX_OVER_PACKS, PART_INDEX
from node.common.ports.packing import NextPiece, Reach, Surplus
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.storage.files import fsync
from node.storage.git.packs import commit_graph, pack_reuse, pieces
from node.storage.git.packs.multi_pack_index import (
    beside_index,
    bitmap_of,
    has_valid_trailer,
    named_in_index,
)
from node.storage.git.packs.pack_files import pack_base
from node.storage.git.packs.packfile import MalformedPack, Pack, describe, verify_files
from node.storage.git.packs.reachability import surplus_of
from node.storage.git.packs.scratch_repository import ScratchRepository, in_scratch
from node.storage.git.packs.stage import UNPROPOSED_S, DiskStage
from node.storage.git.process import Git
from node.storage.git.read import lfs_pointers as pointers
from node.storage.git.receive import small_pack
from node.storage.git.repositories import Repositories

_SUFFIXES = (".pack", ".idx")

NICE = 19
REPORT_NICE = 5
NAMES_AT_ONCE = 20_000
"""Roughly how many object names are held in memory at once."""


class DiskRepacker:
    """Implements ``ports.Repacker``."""

    def __init__(self, git: Git, repositories: Repositories, stage: DiskStage) -> None:
        self._git = git
        self._repositories = repositories
        self._stage = stage
        self._turn = asyncio.Lock()

    async def join(self, name: str, packs: Sequence[PackRef]) -> PackRef:
        files = [f"{pack.name}.pack" for pack in packs]
        return await self._make(name, packs, "--stdin-packs", files)

    async def collect(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        without: Collection[PackRef] = (),
    ) -> PackRef:
        return await self._make(name, packs, "--revs", roots, without)

    async def surplus(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        *,
        with_files: bool = False,
    ) -> Surplus:
        def compare(scratch: ScratchRepository) -> Surplus:
            repository = self._repositories.locations.need(name)
            try:
                return surplus_of(scratch, repository, packs, roots, with_files)
            except MalformedPack as error:
                raise PackRefused(f"cannot read a pack: {error}") from error

        if not packs:
            return Surplus()
        return await self._at_once(packs[0].object_format, compare)

    async def extract(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        without: Collection[PackRef],
    ) -> PackRef:
        return await self._make(name, packs, "--revs", roots, without, is_awaited=True)

    async def check(self, name: str, joined: PackRef, replaced: Sequence[PackRef]) -> None:
        def flaw(scratch: ScratchRepository, base: str) -> str:
            repository = self._repositories.locations.need(name)
            return _difference(scratch, base, _bases(repository, replaced))

        await self._check(joined, flaw)

    async def check_collected(self, retained: PackRef, roots: Collection[Oid]) -> None:
        await self._check(retained, lambda scratch, base: _surplus(scratch, base, roots))

    async def check_piece(
        self, name: str, piece: PackRef, beside: Sequence[PackRef], roots: Collection[Oid]
    ) -> None:
        def flaw(scratch: ScratchRepository, base: str) -> str:
            for other in _bases(self._repositories.locations.need(name), beside):
                scratch.add_pack(Path(other))
            if pieces.unreachable_in(scratch, base, roots):
                return "has objects that no ref reaches"
            return ""

        await self._check(piece, flaw)

    async def is_reusable(
        self, name: str, pack: PackRef, stored: Sequence[PackRef], roots: Collection[Oid]
    ) -> bool:
        def examine(scratch: ScratchRepository) -> bool:
            repository = self._repositories.locations.need(name)
            base, *others = _bases(repository, (pack, *stored))
            scratch.borrow(repository)
            try:
                if pieces.overlaps(base, others, pack.object_format):
                    return False
                return not pieces.unreachable_in(scratch, base, roots)
            except MalformedPack as error:
                raise PackRefused(f"cannot read {pack.name}: {error}") from error

        return await self._in_turn(pack.object_format, examine)

    async def next_piece(
        self,
        source: str,
        target: str,
        tips: Collection[Oid],
        known: Collection[Oid],
        bytes_max: int,
    ) -> NextPiece:
        def find(scratch: ScratchRepository) -> NextPiece:
            need = self._repositories.locations.need
            return pieces.next_piece(scratch, need(source), need(target), tips, known, bytes_max)

        object_format = ObjectFormat.of(next(iter(tips)))
        return await self._at_once(object_format, find)

    async def pointed_to(
        self, name: str, packs: Sequence[PackRef], staged: Sequence[PackRef]
    ) -> set[Digest]:
        def search(scratch: ScratchRepository) -> set[Digest]:
            bases = {
                pack: Path(pack_base(self._repositories.locations.need(name), pack))
                for pack in packs
            }
            bases |= {pack: self._stage.base(pack) for pack in staged}
            for pack, base in bases.items():
                scratch.add_pack(base)
                verify_files(pack, Path(f"{base}.pack"), Path(f"{base}.idx"))
            return set(pointers.in_scratch_packs(scratch).values())

        every = (*packs, *staged)
        if not every:
            return set()
        return await self._in_turn(every[0].object_format, search)

    async def named_in(self, name: str, packs: Sequence[PackRef]) -> set[Digest]:
        named = set[Digest]()
        larger = list[Path]()

        def read_tiny() -> None:
            for pack in packs:
                base = pack_base(self._repositories.locations.need(name), pack)
                found = None
                if pack.size_bytes <= small_pack.BYTES_MAX:
                    content = Path(f"{base}.pack").read_bytes()
                    found = pointers.in_tiny(content, pack.object_format)
                if found is not None:
                    named.update(found.values())
                else:
                    larger.append(Path(base))

        def search(scratch: ScratchRepository) -> None:
            for base in larger:
                scratch.add_pack(base)
            named.update(pointers.in_scratch_packs(scratch).values())

        await self._git.threads.run(read_tiny)
        if larger:
            await self._at_once(packs[0].object_format, search)
        return named

    async def reached_bytes(self, name: str, roots: Collection[Oid]) -> int:
        def measure(scratch: ScratchRepository) -> int:
            scratch.borrow(self._repositories.locations.need(name))
            return scratch.disk_usage(roots)

        if not roots:
            return 0
        object_format = ObjectFormat.of(next(iter(roots)))
        return await self._in_turn(object_format, measure)

    async def reach(self, name: str, packs: Sequence[PackRef], roots: Collection[Oid]) -> Reach:
        def walk(scratch: ScratchRepository) -> Reach:
            for pack in packs:
                scratch.add_pack(Path(pack_base(self._repositories.locations.need(name), pack)))
            found = pointers.in_scratch_packs(scratch)
            size_bytes = scratch.disk_usage(roots)
            reachable = pointers.reachable(scratch, found, roots)
            return Reach(size_bytes, reachable, set(found.values()))

        if not packs:
            return Reach()
        return await self._at_once(packs[0].object_format, walk)

    async def in_bitmap(self, name: str) -> AbstractSet[str]:
        def named() -> set[str]:
            folder = self._repositories.locations.need(name)
            bitmap = bitmap_of(folder)
            return named_in_index(folder) if bitmap and pack_reuse.has_verdict(bitmap) else set()

        return await self._git.threads.run(named)

    async def make_bitmap(self, register: Register) -> None:
        def make(scratch: ScratchRepository) -> None:
            folder = self._repositories.locations.need(register.name)
            packs = register.needs(0).packs
            # Verify the pack indexes first: the bitmap would inherit a damaged index's errors.
            _bases(folder, packs)
            # No clone has the records of pull requests. With their thousands of root commits,
            # git would need minutes.
            refs = register.refs.resident
            tips = {ref.oid for name, ref in refs.items() if not name.startswith(PULLS_PREFIX)}
            files = make_bitmap(scratch, folder, packs, tips)
            self._repositories.indexes.adopt_index(register.name, files, packs)

        await in_scratch(self._git, register.object_format, NICE, make)

    async def graph_version(self, name: str) -> int | None:
        need = self._repositories.locations.need
        return await self._git.threads.run(lambda: commit_graph.graph_version(need(name)))

    async def make_graph(self, register: Register, *, anew: bool) -> None:
        def make(scratch: ScratchRepository) -> None:
            folder = self._repositories.locations.need(register.name)
            packs = register.needs(0).packs
            for base in _bases(folder, packs):
                scratch.add_pack(Path(base))
            tips = {ref.oid for ref in register.refs.resident.values()}
            version = register.position.version
            files = commit_graph.write_graph(scratch, folder, tips, version, anew=anew)
            self._repositories.indexes.adopt_graph(register.name, files, packs)

        await in_scratch(self._git, register.object_format, NICE, make)

    async def is_graph_truthful(self, register: Register) -> bool:
        def compare(scratch: ScratchRepository) -> bool:
            folder = self._repositories.locations.need(register.name)
            tips = {ref.oid for ref in register.refs.resident.values()}
            return commit_graph.is_truthful(scratch, folder, tips)

        if await self.graph_version(register.name) is None:
            return True
        return await in_scratch(self._git, register.object_format, NICE, compare)

    async def _in_turn[T](
        self, object_format: ObjectFormat, work: Callable[[ScratchRepository], T]
    ) -> T:
        """Runs one job at a time, at the lowest priority, so that pushes need not wait (K8)."""
        async with self._turn:
            return await in_scratch(self._git, object_format, NICE, work)

    async def _at_once[T](
        self, object_format: ObjectFormat, work: Callable[[ScratchRepository], T]
    ) -> T:
        """Runs a job for a waiting client. The caller limits the number of such jobs."""
        return await in_scratch(self._git, object_format, REPORT_NICE, work)

    async def _make(
        self,
        name: str,
        packs: Sequence[PackRef],
        mode: str,
        lines: Iterable[str],
        without: Collection[PackRef] = (),
        *,
        is_awaited: bool = False,
    ) -> PackRef:
        staged: list[PackRef] = []

        def make(scratch: ScratchRepository) -> PackRef:
            repository = self._repositories.locations.need(name)
            linked = scratch.folder / "pack"
            for pack, suffix in product(packs, _SUFFIXES):
                os.link(pack_base(repository, pack) + suffix, linked / f"{pack.name}{suffix}")
            for pack in packs:
                if pack in without:
                    (linked / f"{pack.name}.keep").touch()
                else:
                    verify_files(pack, linked / f"{pack.name}.pack", linked / f"{pack.name}.idx")

            options = [mode, "--honor-pack-keep", "--delta-base-offset", "--quiet"]
            checksum = scratch.git(["pack-objects", *options, "pack"], lines)
            new = f"pack-{checksum}"
            try:
                made = describe(new, scratch.folder / f"{new}.pack", scratch.folder / f"{new}.idx")
            except ValueError as error:
                raise PackRefused(f"git pack-objects did not produce a pack: {error}") from error

            self._stage.adopt(scratch.folder, made)
            staged.append(made)
            return made

        run = self._at_once if is_awaited else self._in_turn
        try:
            made = await run(packs[0].object_format, make)
        finally:
            for pack in staged:  # this also runs if the job was interrupted just before it finished
                self._stage.keep(pack.sha256, UNPROPOSED_S)
        self._stage.keep(made.sha256)
        return made

    async def _check(self, staged: PackRef, flaw: Callable[[ScratchRepository, str], str]) -> None:
        """Verifies that the local git builds an identical index for the pack.
        Then calls ``flaw`` to look for other defects."""
        inline = self._stage.small.get(staged.sha256)

        def check(scratch: ScratchRepository) -> None:
            pack = scratch.folder / "pack" / f"{staged.name}.pack"
            index = scratch.folder / "pack" / f"{staged.name}.idx"
            if inline is None:
                os.link(f"{self._stage.base(staged)}.pack", pack)
            else:
                pack.write_bytes(inline.pack)

            made = scratch.git(["index-pack", "-o", f"pack/{index.name}", f"pack/{pack.name}"])
            if f"pack-{made}" != staged.name or describe(staged.name, pack, index) != staged:
                raise PackRefused(f"{staged.name}: git builds a different index for this pack")
            try:
                problem = flaw(scratch, str(pack.with_suffix("")))
                if problem:
                    raise PackRefused(f"{staged.name} {problem}")
            except MalformedPack as error:
                raise PackRefused(f"cannot verify {staged.name}: {error}") from error

        try:
            await self._in_turn(staged.object_format, check)
        finally:
            self._stage.keep(staged.sha256, UNPROPOSED_S)


def _bases(repository: Path, packs: Sequence[PackRef]) -> list[str]:
    """Returns each pack's path without the file suffix.
    Raises ``PackRefused`` if an index has the wrong checksum."""
    bases = [pack_base(repository, each) for each in packs]
    for each, base in zip(packs, bases, strict=True):
        with open(f"{base}.idx", "rb") as file:
            if file_digest(file, "sha256").hexdigest() != each.index_sha256:
                raise PackRefused(f"{each.name}: checksum of the index does not match")
    return bases


def _surplus(scratch: ScratchRepository, retained: str, roots: Collection[Oid]) -> str:
    """Reports unreachable objects, which may have dangling links. git sees only this pack, so a
    missing object is an error."""
    reached = 0
    if roots:
        reached = int(scratch.git(["rev-list", "--objects", "--count", "--stdin"], roots))
    with Pack(retained, scratch.object_format) as pack:
        return "" if len(pack) == reached else f"has {len(pack)} objects, but refs reach {reached}"


def _difference(scratch: ScratchRepository, joined: str, replaced: Sequence[str]) -> str:
    """Reports an object that the repack lost or added.
    An added object may have dangling links, yet a push could rely on it."""
    layout = f"{scratch.object_format.oid_bytes}s"
    with Pack(joined, scratch.object_format) as new:
        step = max(1, 256 * NAMES_AT_ONCE // max(len(new), 1))
        for first in range(0, 256, step):
            before: set[tuple[bytes]] = set()
            for base in replaced:
                with Pack(base, scratch.object_format) as old:
                    before.update(struct.iter_unpack(layout, old.names(first, first + step)))
            after = set(struct.iter_unpack(layout, new.names(first, first + step)))
            if lacking := before - after:
                return f"lacks object {min(lacking)[0].hex()}"
            if surplus := after - before:
                return f"has object {min(surplus)[0].hex()}, which no replaced pack has"
    return ""


def make_bitmap(
    scratch: ScratchRepository, repository: Path, packs: Sequence[PackRef], tips: Collection[Oid]
) -> list[Path]:
    """Writes, syncs and returns the multi-pack index and its reachability bitmap (K5), index last.
    Blocking.

    The packs must contain every object reachable from ``tips``. The bitmap is named after the
    index's checksum, so git never pairs it with another index. Only ``upload-pack`` reads it, and
    the client verifies the objects that it receives.
    """
    source = repository / "objects" / "pack"
    linked = scratch.folder / "pack"
    names = {pack.name for pack in packs}
    _link(source, linked, names)

    # git reuses the previous bitmap, and need not walk that history again.
    with suppress(FileNotFoundError):
        old = bitmap_of(repository)
        if old and _can_be_extended(repository, old):
            _link(source, linked, named_in_index(repository) - names)
            for file in (*beside_index(source), source / PART_INDEX):
                if file.suffix not in (pack_reuse.ALLOWED, pack_reuse.REFUSED):
                    os.link(file, linked / file.name)

    (scratch.folder / "tips").write_text("".join(f"{oid}\n" for oid in tips))
    preferred, safe = pack_reuse.preferred_pack(repository, packs)
    options = [
        "--bitmap",
        "--stdin-packs",
        "--refs-snapshot=tips",
        f"--preferred-pack={preferred.name}.pack",
        "--no-progress",
    ]
    scratch.git(["multi-pack-index", "write", *options], (f"{name}.idx" for name in names))

    bitmaps = [file for file in beside_index(linked) if file.suffix == ".bitmap"]
    if len(bitmaps) != 1:
        raise PackRefused(f"git multi-pack-index left {len(bitmaps)} bitmaps instead of one")
    pack_reuse.record_verdict(bitmaps[0], scratch.object_format, safe=safe)
    made = [*beside_index(linked), linked / PART_INDEX]
    for file in made:
        fsync(file)
    return made


def _can_be_extended(repository: Path, bitmap: Path) -> bool:
    """A bitmap without a verdict may prefer another of the same packs.
    git before 2.36 would then keep the old order of objects, and write a wrong bitmap."""
    if not pack_reuse.has_verdict(bitmap):
        return False
    return has_valid_trailer(bitmap) and has_valid_trailer(repository / INDEX_OVER_PACKS)


def _link(source: Path, linked: Path, packs: Collection[str]) -> None:
    for name, suffix in product(packs, (".pack", ".idx")):
        os.link(source / f"{name}{suffix}", linked / f"{name}{suffix}")

"""``ports.Joinery``: git joins packs in a folder of its own, and the result is checked against what it replaces (K2).

The folder has links to the chosen packs and nothing else, so git can add no other object. Nothing in a repository is changed.
The check rests on checksums only: its result is the same on every node, and for ever.
"""

import asyncio
import os
import secrets
import struct
from collections.abc import Callable, Sequence
from hashlib import file_digest
from pathlib import Path
from typing import TypeVar

from node.ports.errors import DiskFull, DiskRefused, PackRefused
from node.protocol.change import PackRef
from node.protocol.messages import InlinePack
from node.storage.git.index_pack import remove
from node.storage.git.packfile import MalformedPack, Pack, describe, verify_files
from node.storage.git.process import Git, Spawned, git_words
from node.storage.git.repositories import Repositories, pack_base
from node.storage.git.stage import DiskStage

T = TypeVar("T")

NICE = 19
NAMES_AT_ONCE = 20_000
"""About so many object names are in memory together."""

_SETTINGS = {"pack.threads": "1", "core.fsync": "none", "pack.indexVersion": "2", "pack.writeReverseIndex": "false"}


class DiskJoinery:
    """Works below ``quarantine``, which the next start empties."""

    def __init__(self, quarantine: Path, git: Git, repositories: Repositories, stage: DiskStage) -> None:
        self._quarantine = quarantine
        self._git = git
        self._repositories = repositories
        self._stage = stage
        self._turn = asyncio.Lock()

    async def join(self, name: str, packs: Sequence[PackRef]) -> PackRef:
        joined = await self._in_turn(lambda bench: self._join(bench, self._repositories.need(name), packs))
        self._stage.keep(joined.sha256)
        return joined

    async def check(self, name: str, joined: PackRef, replaced: Sequence[PackRef]) -> None:
        inline = self._stage.small.get(joined.sha256)
        await self._in_turn(lambda bench: self._check(bench, self._repositories.need(name), joined, inline, replaced))

    async def _in_turn(self, work: Callable[["_Bench"], T]) -> T:
        """K8. A cancellation ends git."""
        async with self._turn:
            bench = _Bench(self._git, self._quarantine / f".join-{secrets.token_hex(8)}")
            job = self._git.threads.finish(bench.do, work)
            job.hurry = bench.call_off
            return await job

    def _join(self, bench: "_Bench", repository: Path, packs: Sequence[PackRef]) -> PackRef:
        for pack in packs:
            files = [bench.folder / "pack" / f"{pack.name}{suffix}" for suffix in (".pack", ".idx")]
            for file in files:
                os.link(pack_base(repository, pack) + file.suffix, file)
            verify_files(pack, *files)
        names = "".join(f"{pack.name}.pack\n" for pack in packs)
        name = "pack-" + bench.git(["pack-objects", "--stdin-packs", "--delta-base-offset", "--quiet", "pack"], names)
        try:
            joined = describe(name, bench.folder / f"{name}.pack", bench.folder / f"{name}.idx")
        except ValueError as error:
            raise PackRefused(f"git pack-objects made no pack: {error}") from error
        self._stage.adopt(bench.folder, joined)
        return joined

    def _check(
        self, bench: "_Bench", repository: Path, joined: PackRef, inline: InlinePack | None, replaced: Sequence[PackRef]
    ) -> None:
        pack, index = bench.folder / "joined.pack", bench.folder / "joined.idx"
        if inline is None:
            os.link(f"{self._stage.base(joined)}.pack", pack)
        else:
            pack.write_bytes(inline.pack)
        made = bench.git(["index-pack", "-o", index.name, pack.name])
        if f"pack-{made}" != joined.name or describe(joined.name, pack, index) != joined:
            raise PackRefused(f"{joined.name}: git makes another index of it")
        bases = [pack_base(repository, each) for each in replaced]
        for each, base in zip(replaced, bases, strict=True):
            with open(f"{base}.idx", "rb") as file:
                if file_digest(file, "sha256").hexdigest() != each.index_sha256:
                    raise PackRefused(f"{each.name}: checksum of the index does not match")
        try:
            if problem := _difference(f"{bench.folder}/joined", bases):
                raise PackRefused(f"{joined.name} {problem}")
        except MalformedPack as error:
            raise PackRefused(f"{joined.name} cannot be compared: {error}") from error


def _difference(joined: str, replaced: Sequence[str]) -> str:
    """An object too many is as bad as one too few: a later push could build on it, and what it refers to may be nowhere."""
    with Pack(joined) as new:
        step = max(1, 256 * NAMES_AT_ONCE // max(len(new), 1))
        for first in range(0, 256, step):
            before: set[tuple[bytes]] = set()
            for base in replaced:
                with Pack(base) as old:
                    before.update(struct.iter_unpack("20s", old.names(first, first + step)))
            after = set(struct.iter_unpack("20s", new.names(first, first + step)))
            if lacking := before - after:
                return f"lacks object {min(lacking)[0].hex()}"
            if surplus := after - before:
                return f"has object {min(surplus)[0].hex()}, which no replaced pack has"
    return ""


class _Bench:
    """The folder of one job, and its git. In a worker thread, except for ``call_off``."""

    def __init__(self, git: Git, folder: Path) -> None:
        self.folder = folder
        self._git = git
        self._spawned: Spawned | None = None
        self._called_off = False

    def do(self, work: Callable[["_Bench"], T]) -> T:
        try:
            self.folder.mkdir()
            (self.folder / "pack").mkdir()
            return work(self)
        finally:
            remove(self.folder)

    def call_off(self) -> None:
        self._called_off = True
        if self._spawned is not None:
            self._spawned.kill()

    def git(self, arguments: Sequence[str], lines: str = "") -> str:
        """What it prints."""
        git = self._git
        environment = git.environment(_SETTINGS, {"GIT_DIR": str(git.home), "GIT_OBJECT_DIRECTORY": str(self.folder)})
        self._spawned = spawned = git.spawn(arguments, environment, self.folder, nice=NICE)
        spawned.began_at = None  # at this priority its time says nothing
        try:
            git.memory.add(spawned)
            if self._called_off:
                raise DiskRefused("called off")
            output, _ = spawned.process.communicate(lines.encode())
            code, errors = spawned.wait()
        finally:
            spawned.end()
        if "No space left on device" in errors or "Disk quota exceeded" in errors:
            raise DiskFull("disk full")
        if code:
            raise PackRefused(f"git {arguments[0]} ended with {code}: {git_words(errors)}")
        return output.decode("ascii", "replace").strip()

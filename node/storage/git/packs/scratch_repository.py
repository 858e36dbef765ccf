"""A scratch repository is a private folder in which git builds or checks one pack.
No real repository is changed."""

import os
import secrets
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from io import BufferedReader, BufferedWriter, RawIOBase
from pathlib import Path
from subprocess import Popen
from typing import IO, cast

from node.common.ports.errors import DiskFull, DiskRefused, PackRefused
from node.protocol.messages import InlinePack
from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.process import Git, Spawned, error_line, pack_bytes_in
from node.storage.git.receive.index_pack import name_alternate, remove

_SETTINGS = {
    "pack.threads": "1",
    "core.fsync": "none",
    "pack.indexVersion": "2",
    "pack.writeReverseIndex": "false",
}


async def in_scratch[T](
    git: Git, object_format: ObjectFormat, nice: int, work: Callable[[ScratchRepository], T]
) -> T:
    """Runs ``work`` in a thread. Cancelling the call terminates git."""
    folder = git.quarantine / f".bench-{secrets.token_hex(8)}"
    scratch = ScratchRepository(git, folder, object_format, nice)
    job = git.threads.finish(scratch.do, work)
    job.hurry = scratch.interrupt
    return await job


class ScratchRepository:
    """One job's folder and git process. All methods but ``interrupt`` run in a worker thread."""

    def __init__(self, git: Git, folder: Path, object_format: ObjectFormat, nice: int) -> None:
        self.object_format = object_format
        self.folder = folder
        self.settings = dict(_SETTINGS)
        """The configuration of this job's git processes."""
        self._nice = nice
        self._repository: Path | None = None
        self._git = git
        self._spawned: Spawned | None = None
        self._interrupted = False

    def do[T](self, work: Callable[[ScratchRepository], T]) -> T:
        try:
            self.folder.mkdir()
            (self.folder / "pack").mkdir()
            return work(self)
        finally:
            remove(self.folder)

    def interrupt(self) -> None:
        self._interrupted = True
        if self._spawned is not None:
            self._spawned.kill()

    def borrow(self, repository: Path) -> None:
        """Makes the repository's objects visible to git."""
        (self.folder / "info").mkdir()
        name_alternate(str(self.folder), repository)
        self._repository = repository

    def add_pack(self, pack: InlinePack | Path) -> None:
        """Makes this pack visible to git. If ``pack`` is a path, it must have no suffix."""
        base = self.folder / "pack" / f"taken-{secrets.token_hex(8)}"
        if isinstance(pack, InlinePack):
            base.with_suffix(".pack").write_bytes(pack.pack)
            base.with_suffix(".idx").write_bytes(pack.index)
        else:
            for suffix in (".pack", ".idx"):
                os.link(f"{pack}{suffix}", base.with_suffix(suffix))

    def git(self, arguments: Sequence[str], lines: Iterable[str] = ()) -> str:
        """Runs git with ``lines`` as input, and returns its output as text."""
        return self.output(arguments, lines).decode("ascii", "replace").strip()

    def disk_usage(self, revisions: Iterable[str]) -> int:
        """Returns the size on disk of the objects that the revisions select."""
        return int(self.git(["rev-list", "--objects", "--disk-usage", "--stdin"], revisions))

    def present(self, oids: Iterable[Oid]) -> list[Oid]:
        """Returns those of the objects that git finds."""
        listing = self.git(["cat-file", "--buffer", "--batch-check=%(objectname)"], oids)
        return [Oid(line) for line in listing.splitlines() if " " not in line]

    def output(self, arguments: Sequence[str], lines: Iterable[str]) -> bytes:
        return self._run(
            arguments,
            lambda process: process.communicate("".join(f"{line}\n" for line in lines).encode())[0],
        )

    def read[T](
        self,
        arguments: Sequence[str],
        reader: Callable[[IO[bytes]], T],
        lines: Iterable[str] | None = None,
    ) -> T:
        """Streams ``lines`` to git, then streams git's output to ``reader``. Use this for data that
        is too large for memory. The git command must read all of its input before it writes."""

        def talk(process: Popen[bytes]) -> T:
            if lines is not None:
                # git reports why.
                with (
                    suppress(BrokenPipeError),
                    BufferedWriter(cast(RawIOBase, process.stdin)) as given,
                ):
                    given.writelines(f"{line}\n".encode() for line in lines)
            with BufferedReader(cast(RawIOBase, process.stdout)) as output:
                return reader(output)

        return self._run(arguments, talk)

    def _stored_bytes(self, suffix: str) -> int:
        """Returns the total size of the packs or their indexes, which extends git's limits.
        Returns 0 unless the job has low priority."""
        if not self._nice:
            return 0
        objects = self._repository / "objects" if self._repository else self.folder
        return pack_bytes_in(objects, suffix)

    def _run[T](self, arguments: Sequence[str], talk: Callable[[Popen[bytes]], T]) -> T:
        git = self._git
        environment = git.environment(
            self.settings,
            {
                "GIT_DIR": git.empty_git_dir(self.object_format),
                "GIT_OBJECT_DIRECTORY": str(self.folder),
            },
        )
        self._spawned = spawned = git.spawn(
            arguments,
            environment,
            self.folder,
            nice=self._nice,
            stored_bytes=self._stored_bytes(".pack"),
            index_bytes=self._stored_bytes(".idx"),
        )
        spawned.reads_in(self._repository or self.folder)
        if self._nice:
            # The run time of a low-priority process is meaningless, so do not record it.
            spawned.began_at = None
        try:
            git.memory.add(spawned)
            if self._interrupted:
                raise DiskRefused("the job was cancelled")
            output = talk(spawned.process)
            code, errors = spawned.wait()
        finally:
            spawned.end()
        if "No space left on device" in errors or "Disk quota exceeded" in errors:
            raise DiskFull("disk full")
        if code:
            raise PackRefused(f"git {arguments[0]} exited with code {code}: {error_line(errors)}")
        return output

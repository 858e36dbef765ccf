"""Runs ``git index-pack`` in a quarantine to validate a client's pack. All functions do blocking
I/O, and run in threads.

Each process has its own quarantine folder as its object directory, with the repository's objects as
alternates. It runs in a separate git directory (``.git-home``), so that only the repository's
objects can influence it.

``--strict`` does three things (git 2.39, ``builtin/index-pack.c``). It runs fsck on every object,
with the severities below. It checks that every object referenced from the pack is in the pack or in
the repository, and has the right type (``did not receive expected object``). It also detects SHA-1
collisions. docs/internals/design.md explains why this amounts to a full connectivity check here.

The client receives git's own ``error:`` and ``fatal:`` lines, with local paths removed.
"""

import os
import re
import select
import shutil
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from node.common.ports.errors import DiskFull, DiskRefused, PackRefused, PackTooLarge
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.storage.git.packs.packfile import MalformedPack, Pack, Parents, describe, describe_small
from node.storage.git.process import Git, Spawned, error_line

IGNORED = (
    "badName",
    "missingNameBeforeEmail",
    "missingSpaceBeforeEmail",
    "badEmail",
    "missingEmail",
    "badDate",
    "badDateOverflow",
    "zeroPaddedDate",
    "missingSpaceBeforeDate",
    "badTimezone",
    "multipleAuthors",
    "zeroPaddedFilemode",
)
"""The ignored fsck checks, which cover authors, dates and the format of file modes. All other
checks keep git's severity; ``test_fsck_messages.py`` has the full table. git fails on an unknown
check name, but git 2.31 supports all of these."""

_STRICT = "--strict=" + ",".join(f"{name}=ignore" for name in IGNORED)

OUTPUT_BYTES_MAX = 64 * 1024
POLL_MS = 100
"""How often a thread that waits for git checks for a timeout or an interruption."""

WHOLE_FILES = "if a large file was changed, send it whole: git -c core.bigFileThreshold=16m push"
"""The hint shown when git runs out of memory. git needs twice a file's size to resolve a delta, but
streams a whole file."""

_STAND_IN = "base"
"""The placeholder repository that a prestarted process uses as its alternate.
``point`` links the real packs into it."""

_RESULT = re.compile(f"^pack\t({OID_PATTERN})$".encode(), re.MULTILINE)

_HOME_FOLDERS = [f"{each.value}/{name}" for each in ObjectFormat for name in ("refs", "objects")]
_HOME_FILES = {
    f"{each.value}/{name}": content
    for each in ObjectFormat
    for name, content in (
        ("HEAD", b"ref: refs/heads/none\n"),
        ("config", each.config_section + b"\tbare = true\n"),
    )
}

HOME_PARTS = (*_HOME_FOLDERS, *_HOME_FILES)

_SETTINGS = {
    # Small packs live in the journal; large ones are synced when they are promoted.
    "core.fsync": "none",
    "core.createObject": "rename",
    "pack.indexVersion": "2",
    "pack.writeReverseIndex": "false",
}


@dataclass(frozen=True, slots=True)
class Indexed:
    """A pack that git has validated and indexed."""

    folder: str | None
    """The object directory that holds the pack, unless it was validated with others (G4)."""
    ref: PackRef
    inline: InlinePack | None
    """The pack's content, or ``None`` if the pack is too large to send inline."""
    parents: Parents = field(default_factory=dict)
    """The parents of the commits that were parsed during validation."""


class OutOfMemory(PackRefused):
    """git needs more memory for this pack than its limit allows."""


class IndexPack:
    """One ``git index-pack`` process and its output folder.
    The process validates exactly one pack for one repository (G1)."""

    def __init__(
        self,
        git: Git,
        folder: str,
        object_format: ObjectFormat,
        threads: int = 1,
        source_bytes: int = 0,
    ) -> None:
        """More ``threads`` need more memory: each thread holds a delta, its base and the resulting
        file. ``ObjectStore.receive`` explains ``source_bytes``."""
        self.folder = folder
        self.object_format = object_format
        self._threads = threads
        self._interrupted = False
        self._source_bytes = source_bytes
        self._cpu_s_max = git.limits.cpu_s_for(source_bytes)
        self.timeout_s = self._cpu_s_max * 2.0
        self._git = git
        self._spawned: Spawned | None = None

    @property
    def started(self) -> bool:
        return self._spawned is not None

    @property
    def ready(self) -> bool:
        """Whether the process is running and its folder still exists."""
        return (
            self._spawned is not None
            and self._spawned.process.poll() is None
            and os.path.isdir(f"{self.folder}/{_STAND_IN}")
        )

    def start(self, repository: Path | None) -> Spawned:
        """Starts git. Without a repository, the process waits until ``point`` assigns one."""
        git = self._git
        os.mkdir(self.folder)
        os.mkdir(f"{self.folder}/info")
        if repository is not None:
            name_alternate(self.folder, repository)
        else:
            os.makedirs(f"{self.folder}/{_STAND_IN}/objects")
            name_alternate(self.folder, Path(self.folder, _STAND_IN))

        # For git, 0 means no limit.
        size_max = 0 if self._source_bytes else git.limits.pack_bytes_max
        limits = f"--max-input-size={size_max}", f"--threads={self._threads}"
        arguments = ["index-pack", "--stdin", "--fix-thin", _STRICT, *limits]
        environment = git.environment(
            _SETTINGS,
            {"GIT_DIR": git.empty_git_dir(self.object_format), "GIT_OBJECT_DIRECTORY": self.folder},
        )

        self._spawned = git.spawn(arguments, environment, git.home, stored_bytes=self._source_bytes)
        self._spawned.reads_in(repository or Path(self.folder))
        if repository is None:
            self._spawned.began_at = None
        else:
            git.memory.add(self._spawned)
        return self._spawned

    def point(self, repository: Path) -> None:
        """Assigns a repository to a prestarted process.
        Must be called before the first byte is sent."""
        assert self._spawned is not None
        os.symlink(f"{repository}/objects/pack", f"{self.folder}/{_STAND_IN}/objects/pack")
        self._spawned.reads_in(repository)
        self._spawned.began_at = time.monotonic()
        self._git.memory.add(self._spawned)

    def index(self, pack: bytes) -> Indexed:
        """Feeds git a whole pack and returns its ``verdict``.
        Avoids ``Popen.communicate``, which sleeps until git exits."""
        assert self._spawned is not None
        stdin = self._spawned.process.stdin
        stdout = self._spawned.process.stdout
        assert stdin is not None
        assert stdout is not None
        os.set_blocking(stdin.fileno(), False)
        pipes = select.poll()
        pipes.register(stdin, select.POLLOUT)
        pipes.register(stdout, select.POLLIN)

        output = b""
        give_up_at = time.monotonic() + self.timeout_s
        while not self._interrupted and time.monotonic() < give_up_at:
            for pipe, _ in pipes.poll(POLL_MS):
                if pipe == stdout.fileno():
                    piece = os.read(pipe, OUTPUT_BYTES_MAX)
                    if not piece:
                        return self.verdict(output)
                    output = (output + piece)[:OUTPUT_BYTES_MAX]
                else:
                    pack = _unwritten(pipe, pack)
                    if not pack:
                        pipes.unregister(pipe)
                        stdin.close()
        raise self.too_slow()

    def interrupt(self) -> None:
        """Interrupts ``index`` from another thread."""
        self._interrupted = True

    def too_slow(self) -> PackRefused:
        return PackRefused(f"index-pack took more than {self.timeout_s:.0f} s")

    def verdict(self, output: bytes) -> Indexed:
        """Reaps git once its output has ended.
        Raises ``PackRefused``, ``DiskRefused`` or ``ShortOfMemory``."""
        assert self._spawned is not None
        code, errors = self._spawned.wait()
        found = _RESULT.search(output)
        if code != 0 or found is None:
            raise self._refusal(code, errors)
        try:
            return written(self.folder, f"pack-{found[1].decode('ascii')}")
        except (ValueError, MalformedPack) as error:  # the folder has been replaced
            raise DiskRefused("git's output has disappeared from this node's disk") from error

    def received(self, size_bytes: int) -> IO[bytes] | None:
        """Opens the temporary pack of a failed run, if it has at least ``size_bytes``.
        The handle outlives ``discard``."""
        found = next(Path(self.folder, "pack").glob("tmp_pack_*"), None)
        if found is None or found.stat().st_size < size_bytes:
            return None
        return found.open("rb", buffering=0)

    def discard(self) -> None:
        """Ends the process, and removes the folder."""
        if self._spawned is not None:
            self._spawned.end()
        remove(self.folder)

    def _refusal(self, code: int, errors: str) -> PackRefused | DiskRefused:
        if "No space left on device" in errors or "Disk quota exceeded" in errors:
            return DiskFull("disk full")
        words = error_line(errors)
        if "ut of memory" in words or "unable to create thread" in words:
            return OutOfMemory(f"{words}; {WHOLE_FILES}")
        if words.startswith("pack exceeds maximum allowed size"):
            return PackTooLarge(words)
        if code < 0:
            limit = (
                f"index-pack was stopped by signal {-code}: "
                f"more than {self._cpu_s_max} s of CPU time?"
            )
            return PackRefused(f"{words}; {limit}" if words else limit)
        return PackRefused(words or f"index-pack failed ({code})")


def written(folder: str, name: str) -> Indexed:
    """Describes the pack that git wrote to this object directory.
    Raises ``ValueError`` or ``MalformedPack`` if it is gone."""
    base = f"{folder}/pack/{name}"
    pack = f"{base}.pack"
    index = f"{base}.idx"
    # Opening the pack raises an error if it has no index.
    Pack(base, ObjectFormat.of(name.removeprefix("pack-"))).close()
    if os.path.getsize(pack) + os.path.getsize(index) > INLINE_PACK_BYTES_MAX:
        return Indexed(folder, describe(name, Path(pack), Path(index)), None)
    with open(pack, "rb", buffering=0) as pack_file, open(index, "rb", buffering=0) as index_file:
        content = pack_file.read(), index_file.read()
    ref = describe_small(name, *content)
    return Indexed(folder, ref, InlinePack(ref.sha256, *content))


def _unwritten(pipe: int, data: bytes) -> bytes:
    """Writes once and returns the remaining bytes.
    Returns ``b""`` if git has stopped reading; ``verdict`` reports why."""
    try:
        return data[os.write(pipe, data) :]
    except BrokenPipeError:
        return b""


def make_home(home: Path) -> None:
    """Creates git's HOME directory, with an empty git directory for each object format."""
    home.mkdir(exist_ok=True)
    for name in _HOME_FOLDERS:
        (home / name).parent.mkdir(exist_ok=True)
        (home / name).mkdir(exist_ok=True)
    for name, content in _HOME_FILES.items():
        if not (home / name).is_file() or (home / name).read_bytes() != content:
            (home / name).write_bytes(content)


def name_alternate(folder: str, repository: Path) -> None:
    """Makes the objects of ``repository``, if it exists, visible to a git process whose object
    directory is ``folder``."""
    objects = f"{repository}/objects"
    if os.path.isdir(objects):
        with open(f"{folder}/info/alternates", "wb") as file:
            file.write(os.fsencode(_quoted(objects)) + b"\n")


def objects_of(repository: Path, quarantine: str | None) -> dict[str, str]:
    """Returns the environment variables that let git see the repository's objects and any objects
    in ``quarantine``."""
    objects = repository / "objects"
    if quarantine is None:
        return {"GIT_OBJECT_DIRECTORY": str(objects)}
    found = {"GIT_OBJECT_DIRECTORY": quarantine}
    if objects.is_dir():
        found["GIT_ALTERNATE_OBJECT_DIRECTORIES"] = _quoted(objects)
    return found


def remove(folder: str | Path) -> None:
    """Removes a quarantine folder and its contents, if it exists."""
    try:
        shutil.rmtree(folder)
    except FileNotFoundError:
        return


def _quoted(path: str | Path) -> str:
    """Quotes a path in C style, for a list of alternates."""
    escaped = str(path).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'

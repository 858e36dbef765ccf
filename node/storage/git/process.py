"""Starts git safely: a cleaned environment, hard limits, pipes with back-pressure, and no process
left behind.

This file defines everything that a git process may see. It gets an empty home, and none of this
node's ``GIT_*`` variables, system or user configuration, replace objects, grafts or shallow files.
Its limits (memory, CPU, no core file) are set with ``prlimit`` right after the spawn, before it
gets input. ``preexec_fn`` would rule out vfork (2.5 ms per spawn instead of 1.7) and is unsafe with
threads. The spawn runs in a worker thread, and the event loop owns the pipes. A long input or
output moves in a transfer thread.

The memory limit is ``RLIMIT_DATA``. It covers everything that a process allocates (including
``mmap`` since Linux 4.7), but not mapped files. git maps whole packs, whose pages the kernel can
reclaim. ``memory.py`` limits the total.

The code that starts a process also ends it. ``GitProcess`` is an async context manager: it
terminates the whole process group (``upload-pack`` has a child), kills it after ``END_GRACE_S``,
and reaps it, even if it is cancelled.
"""

import asyncio
import os
import re
import resource
import shutil
import signal
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import IO

from node.common.counts import Histogram
from node.common.net.bulk.layer import LARGE_BYTES, SMALL_PIECE_BYTES
from node.common.net.bulk.pipes import BulkPipe
from node.common.ports.errors import ShortOfMemory, UnsupportedEnvironment
from node.config.capacity import machine_bytes
from node.protocol.model.object_format import ObjectFormat
from node.storage.errors import refusal
from node.storage.git.locations import QUARANTINE
from node.storage.git.memory import MemoryWatch
from node.storage.threads import Threads, wait_shielded

READ_BYTES = 64 * 1024
"""The size of one read from a pipe. It equals a pipe's usual capacity."""

STDERR_BYTES_MAX = 16 * 1024
END_GRACE_S = 2.0
EXIT_POLL_S = 0.002
EXEC_WAIT_S = 5.0

SLOWEST_BYTES_PER_S = 100_000
"""Work on a whole repository gets one more second of CPU time per this many bytes of packs."""

MEMORY_BYTES_PER_INDEX_BYTE = 20
"""Maintenance gets this much more memory for each byte of the packs' indexes, or about 560 bytes
for each object. A bitmap needs the most: git 2.39 took 370 bytes for each of 1.35 million."""

REASON_LENGTH_MAX = 600
_PATH = re.compile(r"(?:'|\")?/[^\s'\"]*/([^\s/'\"]+)(?:'|\")?")

VERSION_MIN = (2, 31)
"""Older versions ignore ``GIT_CONFIG_COUNT``, and with it every limit and safeguard that is passed
as configuration."""


def version_of(said: str) -> tuple[int, int] | None:
    """Parses the output of ``git --version``, ignoring any suffix that a vendor has added."""
    match = re.match(r"git version (\d+)\.(\d+)", said)
    return (int(match[1]), int(match[2])) if match else None


@dataclass(frozen=True, slots=True)
class GitLimits:
    """The resource limits for git and its clients. ``Config`` documents each field."""

    memory_bytes_max: int = 1536 * 1024**2
    memory_together_bytes_max: int = 0
    cpu_s_max: int = 600
    inflated_bytes_max: int = 4 * 1024**3
    pack_bytes_max: int = 2 * 1024**3
    free_bytes_min: int = 256 * 1024**2
    pushes_max: int = 8
    fetches_max: int = 16
    pack_threads: int = 2
    """The threads with which one fetch searches for deltas."""
    index_threads: int = 2
    """The threads that resolve the deltas of a large pack."""
    warm_max: int = 4
    """The number of prestarted ``git index-pack`` processes for small pushes; 0 turns them off."""
    warm_idle_s: float = 20.0
    """How long a prestarted process may stay idle before it is terminated."""

    def cpu_s_for(self, stored_bytes: int) -> int:
        """Returns the CPU limit for work on this many bytes of packs.
        A fixed ``cpu_s_max`` would cap a repository's size."""
        return self.cpu_s_max + stored_bytes // SLOWEST_BYTES_PER_S


def pack_bytes_in(objects: Path, suffix: str = ".pack") -> int:
    """The size of the packs in an object directory, or of their indexes. Blocking."""
    total = 0
    for pack in objects.glob(f"pack/*{suffix}"):
        # An obsolete pack may vanish at any time; unreadable packs are left for git to report.
        with suppress(OSError):
            total += pack.stat().st_size
    return total


class Git:
    """Locates git and starts its processes."""

    def __init__(self, home: Path, limits: GitLimits, threads: Threads) -> None:
        found, self.version = find_git()
        self.seconds: defaultdict[str, Histogram] = defaultdict(Histogram)
        """The run times of git processes, by command."""
        self.home = home
        """The HOME of every git process. It contains only the folders of ``empty_git_dir``."""
        self.quarantine = home.parent / QUARANTINE
        """The folder for the temporary files of git's jobs. It is emptied at the next start."""
        self._running: dict[object, Path] = {}
        """Maps each process that may read objects to its folder.
        Entries are added before the spawn, and removed at exit."""
        self._binary = found
        self.limits = limits
        self.threads = threads
        self.memory = MemoryWatch(limits.memory_together_bytes_max or machine_bytes() // 2)
        self._environment = {
            "PATH": os.pathsep.join(dict.fromkeys((os.path.dirname(found), "/usr/bin", "/bin"))),
            "HOME": str(home),
            "LC_ALL": "C",
            "TZ": "UTC0",  # a zip file stores local times
            "MALLOC_ARENA_MAX": "2",
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_ATTR_NOSYSTEM": "1",
            "GIT_NO_REPLACE_OBJECTS": "1",
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_OPTIONAL_LOCKS": "0",
            # Ignore a repository's ``shallow`` and ``info/grafts`` files: either would silently
            # truncate the history.
            "GIT_SHALLOW_FILE": "",
            "GIT_GRAFT_FILE": "",
        }

    def empty_git_dir(self, object_format: ObjectFormat) -> str:
        """Returns the path of an empty git directory.
        It suits a process that needs objects but no refs."""
        return f"{self.home}/{object_format.value}"

    def environment(self, settings: Mapping[str, str], extra: Mapping[str, str]) -> dict[str, str]:
        """The whole environment of a process.
        ``settings`` are git configuration that no file on disk can override."""
        settings = {
            # Trust the folder regardless of its owner: it may be a volume that is mounted into a
            # container.
            "safe.directory": "*",
            # git trusts the parents that a graph lists, so only readers turn it on (K5).
            "core.commitGraph": "false",
            "pack.useBitmaps": "false",  # only processes that serve clients read bitmaps (K5)
            # git streams files above this size, and does not try to deltify them. It loads such a
            # file into memory only if the client sent the file as a delta.
            "core.bigFileThreshold": "16m",
            "pack.windowMemory": "64m",
            **settings,
        }
        numbered = {"GIT_CONFIG_COUNT": str(len(settings))}
        for number, (key, value) in enumerate(settings.items()):
            numbered[f"GIT_CONFIG_KEY_{number}"] = key
            numbered[f"GIT_CONFIG_VALUE_{number}"] = value
        return {**self._environment, **numbered, **extra}

    def spawn(
        self,
        args: Sequence[str],
        environment: Mapping[str, str],
        folder: Path,
        *,
        binary: str = "",
        nice: int = 0,
        stored_bytes: int = 0,
        index_bytes: int = 0,
    ) -> Spawned:
        """Starts ``git args…``, or another program with git's limits. Runs in a worker thread.
        ``nice`` is added to the nice value of this process. ``stored_bytes`` is the size of the
        stored packs that the process must read in full, and ``index_bytes`` that of the indexes
        whose objects it must all keep track of."""
        errors = tempfile.TemporaryFile()  # noqa: SIM115 - Spawned.end closes it
        self._running[errors] = folder
        try:
            process = subprocess.Popen(
                [binary or self._binary, *args],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                env=environment,
                cwd=folder,
                bufsize=0,
                process_group=0,
            )
        except BaseException:
            del self._running[errors]
            errors.close()
            raise

        command = "pre-receive" if binary else args[0]
        spawned = Spawned(process, errors, self.seconds[command], self._running)
        try:
            _wait_until_owned(process.pid)
            self._limit(process.pid, stored_bytes, index_bytes)
            if nice:
                os.setpriority(os.PRIO_PROCESS, process.pid, os.nice(0) + nice)
        except BaseException:
            spawned.end()
            raise
        return spawned

    def output(self, args: Sequence[str], repository: Path, request: bytes = b"") -> bytes:
        """Runs git in a repository, and returns its output even if it fails. Blocking."""
        spawned = self.spawn(args, self.environment({}, {"GIT_DIR": str(repository)}), repository)
        try:
            return spawned.process.communicate(request)[0]
        finally:
            spawned.end()

    def reading(self, repository: Path) -> set[object]:
        """Returns the processes that may be reading the repository (K4).
        A process in ``home`` may read any repository."""
        running = self._running.copy()
        return {key for key, folder in running.items() if folder in (repository, self.home)}

    async def start[**P](
        self, spawn: Callable[P, Spawned], *args: P.args, **kwargs: P.kwargs
    ) -> GitProcess:
        """Calls the ``spawn`` callback in a thread, then connects the pipes to the loop. The
        callback must use ``Git.spawn``. If the caller is cancelled or the start fails, no process
        is left behind."""
        spawning = asyncio.ensure_future(self.threads.run(spawn, *args, **kwargs))
        try:
            spawned = await asyncio.shield(spawning)
        except asyncio.CancelledError:
            await wait_shielded(spawning)
            if not spawning.cancelled() and spawning.exception() is None:
                await self.threads.finish(spawning.result().end)
            raise
        try:
            return await GitProcess.connect(spawned, self.threads)
        except BaseException:
            await self.threads.finish(spawned.end)
            raise

    def _limit(self, pid: int, stored_bytes: int, index_bytes: int) -> None:
        limits = self.limits
        _, inherited_s = resource.getrlimit(resource.RLIMIT_CPU)
        cpu_s = limits.cpu_s_for(stored_bytes)
        if inherited_s != resource.RLIM_INFINITY:  # only root may raise a hard limit
            cpu_s = min(cpu_s, inherited_s - 1)

        memory_bytes = limits.memory_bytes_max + MEMORY_BYTES_PER_INDEX_BYTE * index_bytes
        resource.prlimit(pid, resource.RLIMIT_DATA, (memory_bytes, memory_bytes))
        resource.prlimit(pid, resource.RLIMIT_CPU, (cpu_s, cpu_s + 1))
        resource.prlimit(pid, resource.RLIMIT_CORE, (0, 0))


def _wait_until_owned(pid: int) -> None:
    """A command that root runs as the service's user keeps root as its saved user ID. Its child
    drops that ID only at the end of ``execve``, which may be after ``Popen`` has returned. Until
    then, Linux refuses ``prlimit``."""
    real, _, saved = os.getresuid()
    give_up_at = time.monotonic() + EXEC_WAIT_S
    while real != saved and time.monotonic() < give_up_at:
        with suppress(PermissionError):
            resource.prlimit(pid, resource.RLIMIT_CORE)
            return
        time.sleep(EXIT_POLL_S)


class Spawned:
    """A running process whose pipes are not yet attached to the event loop.
    Used only in worker threads."""

    def __init__(
        self,
        process: subprocess.Popen[bytes],
        errors: IO[bytes],
        seconds: Histogram,
        running: dict[object, Path],
    ) -> None:
        self._running = running
        self.process = process
        self._errors = errors
        self.killed = False
        self._seconds = seconds
        self.began_at: float | None = time.monotonic()
        """The start time, or ``None`` if the process is waiting for work or its run time has
        already been recorded."""

    @property
    def group(self) -> int | None:
        """The ID of the process group, or ``None`` once the process has been reaped."""
        return self.process.pid if self.process.returncode is None else None

    def reads_in(self, folder: Path) -> None:
        """Tells ``Git.reading`` which folder the process reads.
        The default is the process's working directory."""
        self._running[self._errors] = folder

    def kill(self) -> None:
        """Kills the process group.
        ``MemoryWatch`` calls this from its thread; the owner must still call ``end``."""
        group = self.group
        if group is not None:
            self.killed = True
            with suppress(ProcessLookupError):
                os.killpg(group, signal.SIGKILL)

    def end(self, grace_s: float = END_GRACE_S) -> None:
        """Terminates the process and its children, reaps it and closes the pipes. Idempotent.

        A child may survive SIGTERM even if it does not ignore it: a shell loses the signal between
        fork and exec. So the rest of the group is killed before the process is reaped, while the
        group's id cannot be reused yet.
        """
        process = self.process
        if process.returncode is None:
            with suppress(ProcessLookupError, ChildProcessError):  # it was reaped elsewhere
                os.killpg(process.pid, signal.SIGTERM)
                _await_exit(process.pid, grace_s)
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

        self._running.pop(self._errors, None)
        began_at = self.began_at
        self.began_at = None
        if began_at is not None:
            self._seconds.add(time.monotonic() - began_at)
        for pipe in (process.stdin, process.stdout, self._errors):
            if pipe is not None:
                pipe.close()

    def wait(self) -> tuple[int, str]:
        """Returns the exit code and stderr. Call it when the process has closed its output and is
        about to exit.

        Raises:
            ShortOfMemory: the process was terminated by ``kill``.
        """
        code = self.process.wait()
        self._errors.seek(0)
        errors = self._errors.read(STDERR_BYTES_MAX)
        self.end()
        if self.killed and code:
            raise ShortOfMemory
        return code, errors.decode("utf-8", "replace")


class GitProcess:
    """A git process whose pipes are attached to the event loop."""

    def __init__(
        self,
        spawned: Spawned,
        threads: Threads,
        stdin: asyncio.StreamWriter,
        out: asyncio.ReadTransport,
        reader: asyncio.StreamReader,
    ) -> None:
        self.spawned = spawned
        self._threads = threads
        self._stdin = stdin
        self._out = out
        self._reader = reader
        self._fed_bytes = 0
        self._long_input: BulkPipe | None = None

    @classmethod
    async def connect(cls, spawned: Spawned, threads: Threads) -> GitProcess:
        loop = asyncio.get_running_loop()
        assert spawned.process.stdin is not None
        assert spawned.process.stdout is not None
        reader = asyncio.StreamReader(limit=READ_BYTES)
        out, _ = await loop.connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), spawned.process.stdout
        )
        # A write pipe's protocol only needs flow control, which this protocol class provides.
        protocol = asyncio.StreamReaderProtocol(asyncio.StreamReader())
        try:
            transport, _ = await loop.connect_write_pipe(lambda: protocol, spawned.process.stdin)
        except BaseException:
            out.close()
            raise
        stdin = asyncio.StreamWriter(transport, protocol, None, loop)
        return cls(spawned, threads, stdin, out, reader)

    async def feed(self, chunk: bytes) -> bool:
        """Writes the chunk and waits until the pipe has room.
        Returns false if git has stopped reading."""
        transport = self._stdin.transport
        if transport.is_closing():
            return False
        self._fed_bytes += len(chunk)
        is_long = self._fed_bytes > LARGE_BYTES and len(chunk) > SMALL_PIECE_BYTES
        if is_long and self._long_input is None and not transport.get_write_buffer_size():
            with suppress(OSError):  # the event loop can go on writing
                self._long_input = BulkPipe(transport.get_extra_info("pipe").fileno())
        try:
            if self._long_input is None:
                if is_long:
                    transport.set_write_buffer_limits(high=0)  # drain all, for the handover
                self._stdin.write(chunk)
                await self._stdin.drain()
            else:
                await self._long_input.write(chunk)
        except BrokenPipeError, ConnectionResetError:
            return False
        return True

    async def feed_all(self, content: bytes) -> None:
        """Writes all of git's input, and closes it."""
        if await self.feed(content):
            self.end_input()

    def end_input(self) -> None:
        """Closes git's input once any buffered input has been written."""
        self._stdin.close()
        if self._long_input is not None:
            self._long_input.close()

    async def read(self) -> bytes:
        """Returns the next chunk of output, or empty bytes at the end."""
        return await self._reader.read(READ_BYTES)

    async def rest(self) -> AsyncGenerator[bytes]:
        """Yields the rest of a long output, in as few chunks as possible."""
        if self._out.is_closing():
            while piece := await self.read():
                yield piece
            return
        try:
            with closing(BulkPipe(self._out.get_extra_info("pipe").fileno())) as pipe:
                self._out.close()
                while piece := await self.read():  # the event loop has read these already
                    yield piece
                while piece := await pipe.read():
                    yield piece
        except OSError as error:
            raise refusal(error) from error

    @property
    def running(self) -> bool:
        """Whether the process still accepts input and has not closed its output."""
        return not self._stdin.transport.is_closing() and not self._reader.at_eof()

    async def wait(self) -> tuple[int, str]:
        """Releases the pipes, and calls ``Spawned.wait`` in a thread."""
        self.release()
        return await self._threads.finish(self.spawned.wait)

    async def end(self) -> None:
        """Terminates the process if it is still running, and releases the pipes."""
        self.release()
        await self._threads.finish(self.spawned.end)

    def release(self) -> None:
        """Detaches the pipes from the event loop, so that their descriptors may be closed
        elsewhere. Idempotent."""
        transport = self._stdin.transport
        # A closing transport without buffered data is already detached from the loop; aborting it
        # again is an error.
        if not transport.is_closing() or transport.get_write_buffer_size():
            transport.abort()
        if self._long_input is not None:
            self._long_input.close()
        self._out.close()

    async def __aenter__(self) -> GitProcess:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.end()


def error_line(errors: str) -> str:
    """Returns git's error messages as one line, with local paths removed."""
    lines = [line.removeprefix("remote: ") for line in errors.splitlines()]
    error_lines = [line for line in lines if line.startswith(("error: ", "fatal: "))]
    messages = [line.partition(": ")[2] for line in error_lines] or lines[-1:]
    distinct = dict.fromkeys(message.strip() for message in messages)
    without_paths = _PATH.sub(r"\1", "; ".join(distinct))
    return without_paths[:REASON_LENGTH_MAX]


def _await_exit(pid: int, timeout_s: float) -> None:
    """Waits for the process to exit, without reaping it."""
    give_up_at = time.monotonic() + timeout_s
    options = os.WEXITED | os.WNOHANG | os.WNOWAIT
    while os.waitid(os.P_PID, pid, options) is None and time.monotonic() < give_up_at:
        time.sleep(EXIT_POLL_S)


def find_git() -> tuple[str, str]:
    """Returns git's path and version. Raises ``UnsupportedEnvironment``."""
    binary = shutil.which("git")
    if binary is None:
        raise UnsupportedEnvironment("git is not installed")
    try:
        said = subprocess.run(
            [binary, "--version"], capture_output=True, text=True, timeout=10, check=True
        ).stdout.strip()
    except (OSError, subprocess.SubprocessError) as error:
        raise UnsupportedEnvironment(
            f"the git executable {binary} does not run: {error}"
        ) from error

    version = version_of(said)
    if version is None or version < VERSION_MIN:
        wanted = ".".join(map(str, VERSION_MIN))
        raise UnsupportedEnvironment(
            f"{binary} reports {said!r}; a node needs git {wanted} or newer (clients may be older)"
        )
    return binary, said.split()[2]

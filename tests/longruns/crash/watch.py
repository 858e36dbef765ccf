"""Runs a function in a child process, and can inject a fault into any system call that changes the
disk. The faults are:

    kill    the process and its git processes get SIGKILL before the call runs
    eio     the call fails with EIO, once. A failed fsync loses data, as on ext4 and xfs. The
            unsaved pages are marked clean, so a later fsync succeeds. The pages are lost when the
            cache evicts them (``forget``)
    enospc  the call fails with ENOSPC, once
    full    only half of a write succeeds. From then on, every call that needs space fails with
            ENOSPC, until the process reports that space was freed
    gone    while the process runs, the folder is renamed, is replaced by a copy, or loses its
            journal. A copy of the folder is saved at that moment. The copy must contain every write
            that the process acknowledges, before or after the fault

A point is a pair (call name, n): the n-th such call on a file below ``folder``, counted across all
threads and children.
"""

import errno
import json
import os
import select
import shutil
import signal
import socket
import stat
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.longruns.crash import seccomp
from tests.longruns.crash.seccomp import Call
from tests.support.waiting import wait

PATIENCE_S = 60.0
"""How long the child may be inactive before it is killed.
This is longer than any single wait in ``Subject``."""
PAGE = 4096

BY_DESCRIPTOR = {
    "write": 0,
    "pwrite64": 0,
    "writev": 0,
    "pwritev": 0,
    "sendfile": 0,
    "fsync": 0,
    "fdatasync": 0,
    "ftruncate": 0,
    "fchmod": 0,
    "fallocate": 0,
    "sync_file_range": 0,
    "copy_file_range": 2,
}
BY_PATH = {
    "truncate": 0,
    "rename": 1,
    "mkdir": 0,
    "rmdir": 0,
    "creat": 0,
    "link": 1,
    "unlink": 0,
    "symlink": 1,
    "chmod": 0,
    "open": 0,
}
BY_DIRECTORY_AND_PATH = {
    "openat": (0, 1),
    "mkdirat": (0, 1),
    "unlinkat": (0, 1),
    "renameat": (2, 3),
    "renameat2": (2, 3),
    "linkat": (2, 3),
    "symlinkat": (1, 2),
    "fchmodat": (0, 1),
}
NEEDS_ROOM = frozenset(
    [
        "write",
        "pwrite64",
        "writev",
        "pwritev",
        "sendfile",
        "ftruncate",
        "fallocate",
        "copy_file_range",
        "mkdir",
        "mkdirat",
        "creat",
        "open",
        "openat",
        "link",
        "linkat",
        "symlink",
        "symlinkat",
        "rename",
        "renameat",
        "renameat2",
    ]
)
SYNCS = frozenset(("fsync", "fdatasync"))
KINDS = ("kill", "eio", "enospc", "full", "gone")
KEPT = "kept"
"""The name of the backup folder, which receives a copy of the watched folder just before the fault
"gone" is injected."""


@dataclass(frozen=True)
class Fault:
    kind: str
    call: str
    number: int

    def __str__(self) -> str:
        return f"{self.kind}@{self.call}:{self.number}"


@dataclass
class Seen:
    """The result of a run."""

    points: Counter[str]
    fired: str = ""
    """The path of the file on which the fault was injected.
    It is empty if the fault never fired."""
    started: bool = False
    """Whether the node had started when the fault fired."""
    told: list[dict[str, Any]] = field(default_factory=list)
    code: int = 0
    """Exit status of the process, -9 after SIGKILL."""
    lost: Lost | None = None


@dataclass
class Lost:
    """The pages lost by a failed fsync."""

    descriptor: int
    before: bytes
    at_failure: bytes
    dirty: set[int] = field(default_factory=set)
    """Pages that were rewritten, even with the same content, and have not been synced since."""
    saved: set[int] = field(default_factory=set)
    """Pages that were rewritten and synced after the failed fsync."""

    def see(self, call: Call) -> None:
        """Tracks which pages of this file are rewritten or synced after the failed fsync."""
        place = f"/proc/{call.pid}/fd/{call.args[0]}"
        mine = os.fstat(self.descriptor)
        there = os.stat(place)
        if (mine.st_dev, mine.st_ino) != (there.st_dev, there.st_ino):
            return
        if call.name in SYNCS:
            self.saved |= self.dirty
            self.dirty.clear()
            return
        at = call.args[3]
        if call.name == "write":
            with open(f"/proc/{call.pid}/fdinfo/{call.args[0]}") as file:
                at = int(file.readline().split()[1])
        self.dirty |= set(range(at // PAGE, (at + max(call.args[2], 1) - 1) // PAGE + 1))

    def forget(self) -> int:
        """Reverts the pages that the failed fsync lost, unless they were saved later.
        Returns the number of reverted pages."""
        now = _content(self.descriptor)
        gone = 0
        for at in range(0, len(now), PAGE):
            there = now[at : at + PAGE]
            failed = self.at_failure[at : at + PAGE]
            saved = self.before[at : at + PAGE].ljust(len(there), b"\0")
            if there == failed and there != saved and at // PAGE not in self.saved:
                os.pwrite(self.descriptor, saved, at)
                gone += 1
        return gone

    def close(self) -> None:
        os.close(self.descriptor)


def run(
    function: Callable[[Callable[..., None], Callable[[], None]], None],
    folder: Path,
    fault: Fault | None = None,
    lost: Lost | None = None,
) -> Seen:
    """Runs ``function(tell, made_room)`` in a child.
    Faults are possible only after ``tell("phase", name="watched")``."""
    ours, theirs = socket.socketpair()
    pid = os.fork()
    if pid == 0:
        ours.close()
        _child(function, theirs)
    theirs.close()
    try:
        return _Watch(pid, ours, folder, fault, lost).run()
    finally:
        ours.close()


def _child(
    function: Callable[[Callable[..., None], Callable[[], None]], None], link: socket.socket
) -> None:
    """Runs ``function`` in the forked child, and exits without returning."""
    code = 3
    try:
        listener = seccomp.install()
        socket.send_fds(link, [b"\n"], [listener])
        os.close(listener)

        def tell(kind: str, **facts: Any) -> None:
            link.sendall(json.dumps({"kind": kind, **facts}).encode() + b"\n")

        def made_room() -> None:
            tell("room")
            link.recv(1)

        function(tell, made_room)
        code = 0
    except BaseException as error:
        import traceback

        link.sendall(
            json.dumps(
                {"kind": "broke", "error": "".join(traceback.format_exception(error))}
            ).encode()
            + b"\n"
        )
    finally:
        os._exit(code)


class _Watch:
    def __init__(
        self, pid: int, link: socket.socket, folder: Path, fault: Fault | None, lost: Lost | None
    ) -> None:
        self._pid = pid
        self._link = link
        self._folder = str(folder.resolve()) + "/"
        self._fault = fault
        self._seen = Seen(Counter(), lost=lost)
        self._striking = fault is not None
        self._sticky = False
        self._held = b""
        self._synced: dict[tuple[int, int], bytes] = {}
        if fault is not None and fault.kind == "eio" and fault.call in SYNCS:
            self._synced = _contents(folder)

    def run(self) -> Seen:
        _, descriptors, _, _ = socket.recv_fds(self._link, 1, 1)
        listener = descriptors[0]
        poll = select.poll()
        poll.register(listener, select.POLLIN)
        poll.register(self._link, select.POLLIN)
        open_ = {listener, self._link.fileno()}
        try:
            while open_:
                ready = poll.poll(PATIENCE_S * 1000)
                if not ready:
                    self._seen.told.append(
                        {"kind": "broke", "error": f"nothing happened for {PATIENCE_S:g} s"}
                    )
                    self._kill()
                    break
                for descriptor, events in ready:
                    if descriptor == listener and events & select.POLLIN:
                        self._on_call(listener)
                    elif descriptor == listener or not self._hear():
                        poll.unregister(descriptor)
                        open_.discard(descriptor)
        except BaseException:
            self._kill()  # otherwise the child may wait for this supervisor forever
            raise
        finally:
            os.close(listener)
            _, status = os.waitpid(self._pid, 0)
        self._seen.code = os.waitstatus_to_exitcode(status)
        return self._seen

    def _hear(self) -> bool:
        data = self._link.recv(65536)
        self._held += data
        *lines, self._held = self._held.split(b"\n")
        for line in lines:
            if not line:
                continue
            message = json.loads(line)
            if message["kind"] == "room":
                self._sticky = self._striking = False
                self._link.sendall(b"\n")
            else:
                self._seen.told.append(message)
        return bool(data)

    def _on_call(self, listener: int) -> None:
        call = seccomp.receive(listener)
        if call is None:
            return
        path = self._path(call)
        if path is None or not (path + "/").startswith(self._folder):
            seccomp.allow(listener, call)
            return
        points = self._seen.points
        if self._striking or self._fault is None:
            points[call.name] += 1
        fault = self._fault
        if self._sticky and call.name in NEEDS_ROOM:
            seccomp.fail(listener, call, errno.ENOSPC)
        elif (
            self._striking
            and fault
            and not self._seen.fired
            and (call.name, points[call.name]) == (fault.call, fault.number)
        ):
            self._seen.fired = path
            self._seen.started = any(one["kind"] == "started" for one in self._seen.told)
            self._strike(listener, call, fault)
        else:
            if call.name in SYNCS:
                self._note_synced(call)
            if self._seen.lost is not None and call.name in (*SYNCS, "write", "pwrite64"):
                self._seen.lost.see(call)
            seccomp.allow(listener, call)

    def _strike(self, listener: int, call: Call, fault: Fault) -> None:
        match fault.kind:
            case "kill":
                self._kill()
            case "eio":
                if call.name in SYNCS:
                    self._lose(call)
                seccomp.fail(listener, call, errno.EIO)
            case "enospc":
                seccomp.fail(listener, call, errno.ENOSPC)
            case "gone":
                self._vanish(fault.number)
                seccomp.allow(listener, call)
            case "full":
                self._sticky = True
                if call.name in ("write", "pwrite64") and call.args[2] > 1:
                    seccomp.succeed(listener, call, self._write_half(call))
                else:
                    seccomp.fail(listener, call, errno.ENOSPC)

    def _vanish(self, number: int) -> None:
        """Injects the fault "gone". New writes wait for this supervisor, but calls that it has
        allowed may still be running."""
        folder = Path(self._folder)
        wait(lambda: _copy(folder, folder.with_name(KEPT)), PATIENCE_S, "the folder is copied")
        if number % 3 == 0:
            shutil.rmtree(folder / ".journal")
            return
        folder.rename(folder.with_name("aside"))
        if number % 3 == 1:
            shutil.copytree(folder.with_name(KEPT), folder, symlinks=True)

    def _kill(self) -> None:
        """Kills the process and its git processes.
        The behavior of an orphaned git process is not tested here."""
        for pid in [*_children(self._pid), self._pid]:
            with suppress(ProcessLookupError):  # a git process has exited meanwhile
                os.kill(pid, signal.SIGKILL)

    def _write_half(self, call: Call) -> int:
        """Writes half of the data and returns that length, as a nearly full disk does."""
        half = call.args[2] // 2
        with open(f"/proc/{call.pid}/mem", "rb", buffering=0) as memory:
            memory.seek(call.args[1])
            content = memory.read(half)
        descriptor = seccomp.descriptor_of(call.pid, call.args[0])
        try:
            return (
                os.write(descriptor, content)
                if call.name == "write"
                else os.pwrite(descriptor, content, call.args[3])
            )
        finally:
            os.close(descriptor)

    def _lose(self, call: Call) -> None:
        path = f"/proc/{call.pid}/fd/{call.args[0]}"
        if not stat.S_ISREG(os.stat(path).st_mode):
            return
        descriptor = os.open(path, os.O_RDWR)
        status = os.fstat(descriptor)
        before = self._synced.get((status.st_dev, status.st_ino), b"")
        self._seen.lost = Lost(descriptor, before, _content(descriptor))

    def _note_synced(self, call: Call) -> None:
        if (
            self._fault is None
            or self._fault.kind != "eio"
            or self._fault.call not in SYNCS
            or self._seen.fired
        ):
            return
        path = f"/proc/{call.pid}/fd/{call.args[0]}"
        status = os.stat(path)
        if stat.S_ISREG(status.st_mode):
            with open(path, "rb") as file:
                self._synced[status.st_dev, status.st_ino] = file.read()

    def _path(self, call: Call) -> str | None:
        """Returns the path modified by a call, or ``None`` for a pipe, a socket, or a process that
        has exited."""
        try:
            if (number := BY_DESCRIPTOR.get(call.name)) is not None:
                target = os.readlink(f"/proc/{call.pid}/fd/{call.args[number]}")
                return target.removesuffix(" (deleted)")
            if (number := BY_PATH.get(call.name)) is not None:
                return self._named(call.pid, f"/proc/{call.pid}/cwd", call.args[number])
            directory, number = BY_DIRECTORY_AND_PATH[call.name]
            at = call.args[directory] & 0xFFFFFFFF
            place = "cwd" if at == 0xFFFFFF9C else f"fd/{at}"
            return self._named(call.pid, f"/proc/{call.pid}/{place}", call.args[number])
        except FileNotFoundError, ProcessLookupError:
            return None

    def _named(self, pid: int, directory: str, address: int) -> str:
        with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
            text = b""
            while b"\0" not in text and len(text) < 4096:
                at = address + len(text)
                memory.seek(at)
                text += memory.read(PAGE - at % PAGE)
        path = os.fsdecode(text.partition(b"\0")[0])
        return os.path.normpath(
            path if path.startswith("/") else os.path.join(os.readlink(directory), path)
        )


def _children(pid: int) -> list[int]:
    found: list[int] = []
    for task in os.listdir(f"/proc/{pid}/task"):
        try:
            found += map(int, Path(f"/proc/{pid}/task/{task}/children").read_text().split())
        except FileNotFoundError:
            continue
    return found


def _content(descriptor: int) -> bytes:
    return os.pread(descriptor, os.fstat(descriptor).st_size, 0)


def _copy(source: Path, target: Path) -> bool:
    """Replaces ``target`` with a copy of ``source``.
    Returns false if a file was renamed or deleted during the copy."""
    shutil.rmtree(target, ignore_errors=True)
    with suppress(shutil.Error):
        shutil.copytree(source, target, symlinks=True)
        return True
    return False


def _contents(folder: Path) -> dict[tuple[int, int], bytes]:
    found = {}
    for here, _, files in os.walk(folder):
        for name in files:
            path = Path(here, name)
            status = path.stat()
            found[status.st_dev, status.st_ino] = path.read_bytes()
    return found

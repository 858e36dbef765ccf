"""Intercepts selected system calls of a process, using seccomp user notification through ctypes.

``install`` runs in the watched process, and also covers its threads and children. The supervisor
gets the listener, and ``receive`` returns one call at a time, in kernel order across all threads.
The supervisor allows the call, fails it, or kills the process. Calls are thus counted across the
whole process, whereas ``strace --inject`` counts each thread separately. No privileges are needed.

Reference: seccomp_unotify(2), Documentation/userspace-api/seccomp_filter.rst of the kernel. x86_64,
Linux 5.19 and later.
"""

import ctypes
import fcntl
import os
import platform
import struct
from collections.abc import Collection
from dataclasses import dataclass

PR_SET_NO_NEW_PRIVS = 38
NR_SECCOMP = 317
NR_PIDFD_OPEN = 434
NR_PIDFD_GETFD = 438
SET_MODE_FILTER = 1
FLAG_NEW_LISTENER = 1 << 3
FLAG_WAIT_KILLABLE_RECV = 1 << 5
RET_ALLOW = 0x7FFF0000
RET_USER_NOTIF = 0x7FC00000
AUDIT_ARCH_X86_64 = 0xC000003E
IOCTL_RECEIVE = 0xC0502100
IOCTL_SEND = 0xC0182101
RESPONSE_CONTINUE = 1
O_CREAT = 0o100

NUMBERS = {
    "write": 1,
    "open": 2,
    "pwrite64": 18,
    "writev": 20,
    "sendfile": 40,
    "fsync": 74,
    "fdatasync": 75,
    "truncate": 76,
    "ftruncate": 77,
    "rename": 82,
    "mkdir": 83,
    "rmdir": 84,
    "creat": 85,
    "link": 86,
    "unlink": 87,
    "symlink": 88,
    "chmod": 90,
    "fchmod": 91,
    "openat": 257,
    "mkdirat": 258,
    "unlinkat": 263,
    "renameat": 264,
    "linkat": 265,
    "symlinkat": 266,
    "fchmodat": 268,
    "sync_file_range": 277,
    "fallocate": 285,
    "pwritev": 296,
    "renameat2": 316,
    "copy_file_range": 326,
}
"""All calls that change a file system or make changes durable.
``open`` and ``openat`` count only if they may create a file."""

NAMES = {number: name for name, number in NUMBERS.items()}
OPEN_FLAGS_AT = {NUMBERS["open"]: 24, NUMBERS["openat"]: 32}
"""The offset of each call's flags in ``struct seccomp_data``."""


@dataclass(frozen=True, slots=True)
class Call:
    """One system call that is blocked until the supervisor responds."""

    id: int
    pid: int
    """The ID of the calling thread."""
    name: str
    args: tuple[int, ...]


def why_not() -> str:
    """Returns why this machine cannot intercept system calls, or "" if it can."""
    if platform.machine() != "x86_64":
        return (
            f"the numbers of system calls are known for x86_64 only, this is {platform.machine()}"
        )
    major, minor = (int(part) for part in platform.release().split(".")[:2])
    if (major, minor) < (5, 19):
        return (
            "needs Linux 5.19 for SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, "
            f"this is {platform.release()}"
        )
    try:
        with open("/proc/sys/kernel/seccomp/actions_avail") as file:
            if "user_notif" not in file.read().split():
                return "this kernel has no seccomp user notification"
    except OSError as error:
        return f"this kernel has no seccomp: {error}"
    return ""


def install(names: Collection[str] = NUMBERS) -> int:
    """Intercepts the named system calls, and returns the listener.
    The process must be single-threaded. Raises ``OSError``."""
    libc = ctypes.CDLL(None, use_errno=True)
    program = _program([NUMBERS[name] for name in names])
    code = ctypes.create_string_buffer(program, len(program))
    fprog = struct.pack("HxxxxxxQ", len(program) // 8, ctypes.addressof(code))
    header = ctypes.create_string_buffer(fprog, len(fprog))
    if libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_NO_NEW_PRIVS)")
    flags = FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV
    listener = libc.syscall(NR_SECCOMP, SET_MODE_FILTER, flags, header)
    if listener < 0:
        raise OSError(ctypes.get_errno(), f"seccomp: {os.strerror(ctypes.get_errno())}")
    return int(listener)


def receive(listener: int) -> Call | None:
    """Waits for the next intercepted system call.
    Returns ``None`` if that call was interrupted before it could be read."""
    buffer = bytearray(80)
    try:
        fcntl.ioctl(listener, IOCTL_RECEIVE, buffer)
    except FileNotFoundError:
        return None
    id_, pid, _, number, _, _, *args = struct.unpack("QIIiIQ6Q", buffer)
    return Call(id_, pid, NAMES[number], tuple(args))


def allow(listener: int, call: Call) -> None:
    _answer(listener, struct.pack("QqiI", call.id, 0, 0, RESPONSE_CONTINUE))


def fail(listener: int, call: Call, number: int) -> None:
    """Makes the call return -1 with this errno, without executing it."""
    _answer(listener, struct.pack("QqiI", call.id, 0, -number, 0))


def succeed(listener: int, call: Call, value: int) -> None:
    """Makes the call return ``value`` without executing it, because the supervisor has already done
    the work."""
    _answer(listener, struct.pack("QqiI", call.id, value, 0, 0))


def pidfd_open(pid: int) -> int:
    """A substitute for ``os.pidfd_open``, which is missing if Python was built with old kernel
    headers."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(NR_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"pidfd_open: {os.strerror(ctypes.get_errno())}")
    return int(descriptor)


def descriptor_of(pid: int, number: int) -> int:
    """Duplicates another process's descriptor, sharing its offset (pidfd_getfd(2)).
    ``pid`` may be a thread ID."""
    with open(f"/proc/{pid}/status") as file:
        group = next(int(line.split()[1]) for line in file if line.startswith("Tgid:"))
    process = pidfd_open(group)
    try:
        copied = ctypes.CDLL(None, use_errno=True).syscall(NR_PIDFD_GETFD, process, number, 0)
        if copied < 0:
            raise OSError(ctypes.get_errno(), f"pidfd_getfd: {os.strerror(ctypes.get_errno())}")
        return int(copied)
    finally:
        os.close(process)


def _answer(listener: int, response: bytes) -> None:
    try:
        fcntl.ioctl(listener, IOCTL_SEND, response)
    except FileNotFoundError:
        return  # the process is gone


def _program(numbers: Collection[int]) -> bytes:
    """Builds a classic BPF filter over ``struct seccomp_data``.
    It checks the architecture, the call number and O_CREAT."""
    load = 0x20
    equal = 0x15
    bits = 0x45
    give = 0x06
    plain = [number for number in numbers if number not in OPEN_FLAGS_AT]
    lines: list[tuple[int, int, int, int]] = [
        (load, 0, 0, 4),
        (equal, 1, 0, AUDIT_ARCH_X86_64),
        (give, 0, 0, RET_ALLOW),
        (load, 0, 0, 0),
    ]
    for number in plain:
        lines += [(equal, 0, 1, number), (give, 0, 0, RET_USER_NOTIF)]
    for number, at in (each for each in OPEN_FLAGS_AT.items() if each[0] in numbers):
        lines += [
            (equal, 0, 4, number),
            (load, 0, 0, at),
            (bits, 0, 1, O_CREAT),
            (give, 0, 0, RET_USER_NOTIF),
            (give, 0, 0, RET_ALLOW),
        ]
    lines.append((give, 0, 0, RET_ALLOW))
    return b"".join(struct.pack("HBBI", *line) for line in lines)

"""The locks of ``locks.py`` on Windows.
Python's own are never shared, and its open files cannot be renamed."""

import ctypes
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes.wintypes import DWORD, HANDLE
from pathlib import Path

assert sys.platform == "win32"

_GENERIC_READ = 0x80000000
_SHARE_ALL = 7
_OPEN_EXISTING = 3
_FAIL_IMMEDIATELY = 1
_EXCLUSIVE = 2
_ERROR_LOCK_VIOLATION = 33

_kernel = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel.CreateFileW.restype = HANDLE


class _Overlapped(ctypes.Structure):
    _fields_ = (
        ("internal", ctypes.c_size_t * 2),
        ("offset", DWORD),
        ("offset_high", DWORD),
        ("event", HANDLE),
    )


@contextmanager
def attempt(path: Path, *, shared: bool) -> Iterator[bool]:
    """Yields whether the lock is held. A folder cannot be locked, so a file beside it is."""
    if path.is_dir():
        path = path.with_name(f"{path.name}.lock")
        path.touch()
    access = DWORD(_GENERIC_READ)
    file = HANDLE(_kernel.CreateFileW(str(path), access, _SHARE_ALL, None, _OPEN_EXISTING, 0, None))
    if file.value == HANDLE(-1).value:
        code = ctypes.get_last_error()
        raise OSError(None, ctypes.FormatError(code), str(path), code)
    try:
        # Nobody can read a locked byte, so it lies far beyond the end of the file.
        place = _Overlapped(offset_high=1)
        flags = _FAIL_IMMEDIATELY if shared else _FAIL_IMMEDIATELY | _EXCLUSIVE
        is_held = bool(_kernel.LockFileEx(file, flags, 0, 1, 0, ctypes.byref(place)))
        if not is_held and ctypes.get_last_error() != _ERROR_LOCK_VIOLATION:
            raise ctypes.WinError(ctypes.get_last_error())
        yield is_held
    finally:
        _kernel.CloseHandle(file)

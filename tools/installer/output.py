"""Progress lines, errors and the programs that the installer runs."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

# The exit codes have the same meaning as those of ``gitquorum``.
FAILED = 1
UNAVAILABLE = 4
ERROR_LINES_MAX = 15


class InstallError(Exception):
    """Ends the run with a message that tells the operator what to do."""

    def __init__(self, message: str, code: int = FAILED) -> None:
        super().__init__(message)
        self.code = code


def say(text: str) -> None:
    """Prints to stderr. The text may quote a node, so control characters are replaced."""
    shown = "".join(each if each.isprintable() or each == "\n" else "?" for each in text)
    sys.stderr.write(f"install: {shown}\n")


def run(what: str, command: Sequence[str | Path], timeout_s: float, **options: Any) -> str:
    """Returns the command's output.
    If it fails, raises an ``InstallError`` that begins with ``what``."""
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, **options
        )
    except subprocess.TimeoutExpired as error:
        raise InstallError(f"{what}: {command[0]} did not finish in {timeout_s:.0f} s") from error
    except OSError as error:
        raise InstallError(f"{what}: {error}") from error
    if done.returncode:
        printed = (done.stderr or done.stdout).decode(errors="replace")
        lines = printed.strip().splitlines()[-ERROR_LINES_MAX:]
        reason = "\n".join(lines) or f"{command[0]} exited with {done.returncode}"
        raise InstallError(f"{what}: {reason}")
    return str(done.stdout.decode(errors="replace"))

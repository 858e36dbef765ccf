"""Runs stock git for timing measurements."""

import subprocess
import sys
import threading
from pathlib import Path
from typing import IO

from node.cli.diagnose.selfcheck import git_environment

TIMEOUT_S = 60


def git(home: Path, folder: Path, *arguments: str) -> None:
    """Runs git without user configuration. Shows git's stderr only on failure."""
    run(["git", *arguments], git_environment(home), subprocess.DEVNULL, folder)


def run(
    command: list[str],
    environment: dict[str, str],
    out: IO[str] | int,
    folder: Path | None = None,
    timeout_s: float = TIMEOUT_S,
) -> None:
    """Runs a command and returns as soon as it exits. ``subprocess.run`` with a timeout polls after
    0.5, 1.5, 3.5, 7.5, 15.5, 31.5 and 63.5 ms, then every 50 ms, which would distort the
    measurements.

    Raises:
        CalledProcessError: the command failed, or was killed because it took too long.
    """
    with subprocess.Popen(
        command,
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=out,
        stderr=subprocess.PIPE,
    ) as process:
        guard = threading.Timer(timeout_s, process.kill)
        guard.start()
        try:
            _, said = process.communicate()
        finally:
            guard.cancel()
    if code := process.returncode:
        sys.stderr.buffer.write(said)
        raise subprocess.CalledProcessError(code, command)

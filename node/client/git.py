"""Runs a short git command and collects its output. Imports and backups stream it instead (``repo/importing/local.py``)."""

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from node.command.output import CommandError

NO_GIT = "git is not installed; run: apt-get install git"
TIMEOUT_S = 10.0


def run(
    command: str,
    *arguments: str,
    options: Sequence[str] = (),
    given: str = "",
    folder: Path | None = None,
    environment: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
) -> subprocess.CompletedProcess[str]:
    """Runs ``git OPTIONS COMMAND ARGUMENTS`` with ``given`` as its input. The caller judges the exit code.

    Raises:
        CommandError: git cannot be started, or has not finished in time.
    """
    try:
        return subprocess.run(
            ["git", *options, command, *arguments],
            input=given,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
    except FileNotFoundError as error:
        raise CommandError(NO_GIT) from error
    except OSError as error:
        raise CommandError(f"git cannot be started: {error}") from error
    except subprocess.TimeoutExpired as error:
        raise CommandError(f"git {command} did not finish within {timeout_s:.0f} s") from error

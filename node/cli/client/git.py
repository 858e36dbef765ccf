"""Runs a short git command and collects its output.
Imports and backups stream it instead (``sending/local.py``)."""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from node.cli.client.errors import CommandError

_INSTALL = {"win32": "winget install Git.Git", "darwin": "xcode-select --install"}
NO_GIT = f"git is not installed; run: {_INSTALL.get(sys.platform, 'apt-get install git')}"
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
    """Runs ``git OPTIONS COMMAND ARGUMENTS`` with ``given`` as its input. The caller judges the
    exit code.

    Raises:
        CommandError: git cannot be started, or has not finished in time.
    """
    try:
        # In text mode, Windows would use a legacy code page, and add carriage returns.
        done = subprocess.run(
            ["git", *options, command, *arguments],
            input=given.encode(errors="surrogateescape"),
            cwd=folder,
            env=environment,
            capture_output=True,
            timeout=timeout_s,
            check=False,
        )
    except FileNotFoundError as error:
        raise CommandError(NO_GIT) from error
    except OSError as error:
        raise CommandError(f"git cannot be started: {error}") from error
    except subprocess.TimeoutExpired as error:
        raise CommandError(f"git {command} did not finish within {timeout_s:.0f} s") from error
    stdout = done.stdout.decode(errors="surrogateescape")
    stderr = done.stderr.decode(errors="replace")
    return subprocess.CompletedProcess(done.args, done.returncode, stdout, stderr)


def settings_environment(
    given: list[tuple[str, str]], environ: Mapping[str, str]
) -> dict[str, str]:
    """Returns environment variables that append these git settings to those in ``environ``.
    The operation is idempotent."""
    count = environ.get("GIT_CONFIG_COUNT", "")
    there = [
        (environ.get(f"GIT_CONFIG_KEY_{number}", ""), environ.get(f"GIT_CONFIG_VALUE_{number}", ""))
        for number in range(int(count) if count.isdecimal() else 0)
    ]
    names = {name for name, _ in given}
    pairs = [pair for pair in there if pair[0] not in names] + given
    variables = {"GIT_CONFIG_COUNT": str(len(pairs))}
    for number, (name, value) in enumerate(pairs):
        variables |= {f"GIT_CONFIG_KEY_{number}": name, f"GIT_CONFIG_VALUE_{number}": value}
    return variables

"""Provides a history with thousands of commits.
It is read from the bundle in ``GITQUORUM_TEST_BUNDLE``, or else generated."""

import os
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

COMMITS = 7000
"""About as many commits as Starlette has."""
TAGS = 176
"""About as many tags as Starlette has."""


def long_history(folder: Path) -> Path:
    """Creates a bare repository at ``folder``, and returns that path."""
    if bundle := os.environ.get("GITQUORUM_TEST_BUNDLE"):
        _git("clone", "--quiet", "--mirror", bundle, folder)
    else:
        _git("init", "--quiet", "--bare", "--initial-branch=main", folder)
        _git("-C", folder, "fast-import", "--quiet", stdin=b"".join(_generated()))
    return folder


def _generated() -> Iterator[bytes]:
    """Yields a deterministic fast-import stream. Every second tag is annotated."""
    chance = random.Random(7)
    for number in range(COMMITS):
        text = b"%d %s\n" % (number, chance.randbytes(450).hex().encode())
        who = b"Ada <ada@example.org> %d +0000" % (1_600_000_000 + number * 3600)
        yield b"commit refs/heads/main\ncommitter %s\ndata 5\nwork\n" % who
        yield b"M 644 inline d%d/f%d\ndata %d\n%s\n" % (number % 20, number % 300, len(text), text)
        tag, rest = divmod(number, COMMITS // TAGS)
        if rest or tag >= TAGS:
            continue
        if tag % 2:
            yield b"tag v%d\nfrom refs/heads/main\ntagger %s\ndata 8\nrelease\n" % (number, who)
        else:
            yield b"reset refs/tags/v%d\nfrom refs/heads/main\n\n" % number


def _git(*arguments: str | Path, stdin: bytes = b"") -> None:
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", *arguments], input=stdin, env=environment, check=True)

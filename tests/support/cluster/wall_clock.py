"""A library to preload, which gives a process a wall clock of its own."""

import shutil
from pathlib import Path

WALL_CLOCK = Path(__file__).with_name("wall_clock.c")


def compiler() -> str | None:
    """Returns a C compiler for ``wall_clock.c``, if there is one."""
    return shutil.which("cc") or shutil.which("gcc")

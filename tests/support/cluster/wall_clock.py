"""Locates a C compiler and the source of an ``LD_PRELOAD`` library.
The library gives a process its own wall clock."""

import shutil
from pathlib import Path

WALL_CLOCK = Path(__file__).with_name("wall_clock.c")


def compiler() -> str | None:
    """Returns a C compiler for ``wall_clock.c``, if there is one."""
    return shutil.which("cc") or shutil.which("gcc")

"""Runs a cluster in the past, for the fixtures whose data expires.

A mail is retried for five days, a candidate waits for CI for six hours, and a session lasts 30
days. The nodes and the commands therefore get a wall clock that continues where the recording has
stopped.
"""

import os
import struct
import time

from tests.support.cluster.harness import run
from tests.support.cluster.wall_clock import WALL_CLOCK, compiler


def starting_at(now_s, folder):
    """Returns the environment of processes whose clock shows ``now_s`` at this moment."""
    library = folder / "wall_clock.so"
    offset = folder / "wall_clock.offset"
    command = [compiler(), "-O2", "-shared", "-fPIC", "-o", str(library), str(WALL_CLOCK)]
    run(command, os.environ, folder)
    offset.write_bytes(struct.pack("q", int(now_s - time.time())))
    return {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": str(offset)}

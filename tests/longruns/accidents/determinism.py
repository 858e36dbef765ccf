"""Makes a simulated run depend only on its seed.

Keys and secrets end up in digests and IDs, which decide where copies are placed. The order of a set
of tasks decides which of two simultaneous answers is read first, and by default it follows the
tasks' addresses in memory.
"""

import asyncio
import os
import random
from contextlib import contextmanager
from unittest.mock import patch

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey


@contextmanager
def seeded_randomness(seed):
    """Replaces the sources of ``os.urandom``, ``secrets``, ``random`` and the nodes' keys."""
    draw = random.Random(f"secrets {seed}").randbytes
    state = random.getstate()
    random.seed(seed)
    try:
        with (
            patch.object(os, "urandom", draw),
            patch.object(random, "_urandom", draw),
            patch.object(
                Ed25519PrivateKey,
                "generate",
                lambda: Ed25519PrivateKey.from_private_bytes(draw(32)),
            ),
        ):
            yield
    finally:
        random.setstate(state)


class NumberedTask(asyncio.Task):
    """A task whose hash is its number."""

    def __init__(self, number, coroutine, **options):
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self):
        return self._number

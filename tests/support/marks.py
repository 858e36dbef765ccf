"""Marks that skip a test on a machine that cannot run it."""

import pytest

from tests.longruns.crash import seccomp

needs_seccomp = pytest.mark.skipif(
    bool(seccomp.why_not()), reason=f"system calls cannot be watched: {seccomp.why_not()}"
)

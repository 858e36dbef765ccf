"""Runs a test, with its fixtures, nodes and tools, in a network namespace that has only loopback.

Tools such as gh and Renovate call public hosts by default. A test that is marked ``loopback_only``
is therefore replaced by a stand-in, which runs it in a second pytest under ``unshare``. That pytest
has its own process IDs too, so nothing that it starts can outlive it.

``loopback_only(install="tools/NAME")`` first runs that script outside the namespace. A missing
program must be declared with ``skipif``, because a skip inside the namespace counts as a failure.
"""

import fcntl
import os
import socket
import struct
import subprocess
import sys
from functools import cache

import psutil
import pytest

from tests import ROOT

MARK = "loopback_only"
INSIDE = "--inside-namespace"
"""The option by which the second pytest knows that it runs the test itself."""

SIOCSIFFLAGS = 0x8914
IFF_UP = 1

UNSHARE = (
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--net", "--pid", "--mount-proc", "--kill-child"),
    *(("--map-root-user",) if os.geteuid() else ()),
    # The shell stays as the first process, which has to reap the nodes that ``up`` leaves behind.
    *("sh", "-c", '"$@"; exit', "sh"),
)


class StandIn(pytest.Item):
    """Has the name and the marks of a test, but none of its fixtures."""

    def __init__(self, *, test, **arguments):
        super().__init__(**arguments)
        self._test_id = test.nodeid
        self._place = test.reportinfo()
        for mark in test.own_markers:
            self.add_marker(getattr(pytest.mark, mark.name).with_args(*mark.args, **mark.kwargs))

    def runtest(self):
        if not _can_unshare():
            pytest.skip("this user cannot make a network namespace with unshare")
        script = self.get_closest_marker(MARK).kwargs.get("install")
        if script:
            subprocess.run([ROOT / script], check=True)

        options = [INSIDE, "-q", "-p", "no:cacheprovider"]
        options += [f"--{name}={self.config.getoption(name)}" for name in ("capture", "seed")]
        environment = {name: value for name, value in os.environ.items() if _is_inherited(name)}
        environment["GITQUORUM_TEST_REQUIRE_DOCKER"] = "1"  # a skip fails
        command = [*UNSHARE, sys.executable, "-m", "pytest", *options, self._test_id]
        if subprocess.call(command, cwd=ROOT, env=environment):
            pytest.fail("the test failed in its namespace; see its output", pytrace=False)

    def reportinfo(self):
        return self._place


def replace_marked(items):
    """Replaces each marked test with its stand-in."""
    for index, item in enumerate(items):
        if item.get_closest_marker(MARK):
            items[index] = StandIn.from_parent(item.parent, name=item.name, test=item)


def enable_loopback():
    """Prepares a new namespace. Refuses to go on in one that has a network."""
    active = [name for name, state in psutil.net_if_stats().items() if state.isup and name != "lo"]
    if active:
        raise pytest.UsageError(f"{INSIDE} was given, but {active[0]} is up")
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


@cache
def _can_unshare():
    try:
        return subprocess.call([*UNSHARE, "true"]) == 0
    except FileNotFoundError:
        return False


def _is_inherited(name):
    """The outer run's options do not apply inside, and its proxies cannot be reached."""
    return not (name.startswith("PYTEST_") or name.upper().endswith("_PROXY"))

"""Starts the commands and nodes of test clusters by forking a process that has already imported
them.

Importing a node and building its routes takes three seconds of CPU time, which is more than most
tests use afterwards. A fork has its own session, folder, environment and command line, so commands
and tests find and signal it like any other node.

Forks share their hash seed, their route validators and the order of their imports. Bugs that depend
on those are left to the tests that start new interpreters: those of machines, containers, rolling
upgrades and the nemesis.
"""

import atexit
import ctypes
import gc
import json
import os
import pkgutil
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from tests import ROOT
from tests.longruns.crash.seccomp import pidfd_open

COMMAND = [sys.executable, "-P", "-m", "node"]
REQUEST_BYTES_MAX = 1 << 17
PROBE_TIMEOUT_S = 60
PR_SET_MM = 35
PR_SET_MM_MAP = 14
"""The operation of ``prctl`` that tells the kernel where a process keeps its command line and its
environment."""


class ForkServer:
    """The client's side of the server, which ends with this process."""

    def __init__(self):
        self._lock = threading.Lock()
        self._process = None
        self._works = False
        # A test may have patched ``os.environ`` by the time that the server starts.
        self._environment = dict(os.environ)

    def is_ready_for(self, env):
        """Whether a fork can stand in for a new interpreter with this environment.
        The first call starts the server."""
        with self._lock:
            if self._process is None:
                self._start()
            return (
                self._works
                and self._process.poll() is None
                and _read_at_startup(env) == _read_at_startup(self._environment)
            )

    def _start(self):
        self._folder = tempfile.TemporaryDirectory(prefix="gitquorum-forks-")
        self._address = f"{self._folder.name}/socket"
        command = [sys.executable, "-m", __name__, self._address]
        self._process = subprocess.Popen(
            command, cwd=ROOT, env=self._environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        atexit.register(self._close)
        assert self._process.stdout.readline(), "the fork server has not started"
        # Some kernels cannot change a command line, or hide the exit code of another's child.
        with suppress(OSError):
            self._works = (
                self.run(
                    [*COMMAND, "no-such-command"], self._environment, ROOT, PROBE_TIMEOUT_S
                ).returncode
                == 2
            )

    def _close(self):
        self._process.communicate()
        self._folder.cleanup()

    def run(self, command, env, cwd, timeout_s):
        """Like ``subprocess.run`` with captured output."""
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            code = _Fork(self._address, command, env, cwd, out, err).wait(timeout_s)
            out.seek(0)
            err.seek(0)
            return subprocess.CompletedProcess(command, code, out.read(), err.read())


def _read_at_startup(env):
    return {
        name: value
        for name, value in env.items()
        if name.startswith(("LD_", "PYTHON", "SSL_", "TZ"))
    }


class _Fork:
    """A child of the server.
    It is reaped only after this connection is closed, so its pid stays valid until then."""

    def __init__(self, address, command, env, cwd, out, err):
        self._command = command
        self._line = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._line.connect(address)
        socket.send_fds(
            self._line,
            [json.dumps([command, dict(env), str(cwd)]).encode()],
            [out.fileno(), err.fileno()],
        )
        self.pid = int(self._line.recv(16))

    def wait(self, timeout_s):
        """Returns the exit code. Kills the child if the wait times out or is interrupted."""
        with self._line, ExitStack() as stack:
            stack.callback(os.kill, self.pid, signal.SIGKILL)
            waiting = select.poll()
            waiting.register(stack.enter_context(open(pidfd_open(self.pid), "rb")), select.POLLIN)
            if not waiting.poll(timeout_s * 1000):
                raise subprocess.TimeoutExpired(self._command, timeout_s)
            return os.waitstatus_to_exitcode(_stat(self.pid)[52])


def _stat(pid):
    """Returns the numeric fields of ``/proc/PID/stat``, by their numbers in proc(5)."""
    return dict(
        enumerate(
            map(int, Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1:]),
            start=4,
        )
    )


# ---------------------------------------------------------------- the server


def _show_as(command, env):
    """Replaces what ``/proc`` shows as the command line and the environment of this process."""
    libc = ctypes.CDLL(None, use_errno=True)
    fields = _stat("self")
    libc.malloc.restype = libc.sbrk.restype = ctypes.c_void_p
    bounds = []
    for words in command, [f"{name}={value}" for name, value in env.items()]:
        text = b"".join(os.fsencode(word) + b"\0" for word in words)
        start = libc.malloc(len(text))
        ctypes.memmove(start, text, len(text))
        bounds += start, start + len(text)
    segments = (
        fields[26],
        fields[27],
        fields[45],
        fields[46],
        fields[47],
        libc.sbrk(ctypes.c_long(0)),
        fields[28],
    )
    layout = struct.pack("12QIi", *segments, *bounds, 0, 0, -1)
    if libc.prctl(
        PR_SET_MM,
        ctypes.c_ulong(PR_SET_MM_MAP),
        layout,
        ctypes.c_ulong(len(layout)),
        ctypes.c_ulong(0),
    ):
        raise OSError(ctypes.get_errno(), "the command line cannot be changed")


def _start_node(address, startup, command, *, env, cwd, stdout, **options):
    """Stands in for ``Popen`` where a command starts a node."""
    if command[:5] == [*COMMAND, "serve"] and _read_at_startup(env) == startup:
        return _Fork(address, command, env, cwd, stdout, stdout)
    return subprocess.Popen(command, env=env, cwd=cwd, stdout=stdout, **options)


def _preload(address, patches):
    from api.app import bare_app
    from api.web.page_request import templates
    from node.cli.deploy.local import processes
    from tests.support.route_fields import sharing_route_fields

    commands = (
        module.name
        for module in pkgutil.walk_packages([f"{ROOT}/node/cli/command"], "node.cli.command.")
    )
    for module in "node.__main__", "node.runtime.serve", *commands:
        import_module(module)
    templates()
    patches.enter_context(sharing_route_fields())
    for router in bare_app().state.routers:
        for route in router.routes:
            route.methods  # noqa: B018  # this builds the route's validators, which the forks then share
    stand_in = SimpleNamespace(
        **vars(subprocess) | {"Popen": partial(_start_node, address, _read_at_startup(os.environ))}
    )
    patches.enter_context(patch.object(processes, "subprocess", stand_in))


def _fork_on_request(listener):
    """Returns a request in each child, and ``None`` in the server once its input is closed."""
    children = {}
    while sys.stdin not in select.select([sys.stdin, listener], [], [])[0]:
        for pid, line in list(children.items()):
            if select.select([line], [], [], 0)[0] and os.waitpid(pid, os.WNOHANG)[0]:
                children.pop(pid).close()
        line, _ = listener.accept()
        request, outputs, *_ = socket.recv_fds(line, REQUEST_BYTES_MAX, 2)
        pid = os.fork()
        if not pid:
            for inherited in listener, line, *children.values():
                inherited.close()
            return *json.loads(request), outputs
        children[pid] = line
        with suppress(BrokenPipeError):
            line.send(str(pid).encode())
        for descriptor in outputs:
            os.close(descriptor)
    return None


def _become(command, env, cwd, outputs):
    for number, descriptor in enumerate((os.open(os.devnull, os.O_RDONLY), *outputs)):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.setsid()
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    tempfile.tempdir = None
    sys.argv = [sys.modules["node.__main__"].__file__, *command[len(COMMAND) :]]
    _show_as(command, env)


def _exit(code):
    """Ends a fork as the interpreter would, but does not free its modules.
    That would copy the server's pages, which takes longer than most commands."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def _serve(address):
    gc.disable()
    with ExitStack() as patches, socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        _preload(address, patches)
        gc.freeze()
        listener.bind(address)
        listener.listen()
        os.write(1, b"ready\n")
        forked = _fork_on_request(listener)
        if forked:
            _become(*forked)
            _exit(sys.modules["node.__main__"].main())


if __name__ == "__main__":
    _serve(sys.argv[1])

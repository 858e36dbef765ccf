"""Starts real nodes by forking a process that has imported the server already.
Imports take most of the startup time."""

import json
import multiprocessing
import os
from contextlib import contextmanager
from unittest.mock import patch

import psutil

from node.cli.deploy.local import processes
from node.runtime.serve import serve

_context = multiprocessing.get_context("forkserver")
_start = processes.start
_identify = processes.identify


@contextmanager
def forking():
    _context.set_forkserver_preload([__name__])
    with patch.multiple(processes, start=_fork, identify=_identify_fork):
        yield
    multiprocessing.active_children()  # reaps the children that have exited


def _fork(node, command=None, environ=None):
    if command or processes.running(node):
        return _start(node, command, environ)
    child = _context.Process(target=_serve, args=(node, processes.node_environment(os.environ)))
    child.start()
    process = psutil.Process(child.pid)
    node.process.write_text(json.dumps({"pid": child.pid, "created_at": process.create_time()}))
    return process


def _identify_fork(pid, created_at, argument):
    """Identifies a node's process.
    A forked node inherits the fork server's command line (``python -c …``)."""
    return _identify(pid, created_at, argument) or _identify(pid, created_at, "-c")


def _serve(node, environ):
    os.setsid()
    os.environ.update(environ)
    with open(node.log, "ab") as log:
        for descriptor in (1, 2):
            os.dup2(log.fileno(), descriptor)
    serve(node.config, node.log)

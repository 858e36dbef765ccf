"""Kills a command at each of its steps, within the test's process.

A step is a change to a file or a bucket, the start of a process, or a write request. The chosen
step and all later steps raise ``Killed``, so the command's own cleanup has no effect, as after
SIGKILL. Only the calling thread is affected, and not the simulated nodes whose event loop it runs.
"""

import asyncio
import itertools
import os
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection
from pkgutil import resolve_name
from unittest.mock import patch

from node.cli.command.output import Output

_FILE_CALLS = ("mkdir", "rmdir", "unlink", "rename", "replace", "chmod", "fdopen")
_BUCKET = "node.cli.backup.stores.bucket"
_BUCKET_CALLS = ("_Upload.finish", "BucketStore.overwrite", "BucketStore.delete")


class Killed(BaseException):
    """Simulates the death of the process."""


def killed_at_each_step(command, *, prepare=lambda step: None, steps_min=2, files=True):
    """Runs ``command(step)`` repeatedly, killing it before step 0, 1, 2 and so on. Yields ``step``
    after each killed run.

    ``prepare(step)`` sets up the state for each run. Unless ``files`` is set, changes to files do
    not count as steps. The iteration ends when a run completes without being killed.
    """
    for step in itertools.count():
        prepare(step)
        if not killed_before(step, lambda step=step: command(step), files=files):
            assert step >= steps_min, f"the command has only {step} steps"
            return
        yield step


def killed_before(step, command, *, files=True, processes=True):
    """Runs the command and kills it before ``step``. Returns False if the command finished before
    reaching that step. ``files`` and ``processes`` choose whether changes to files and starts of
    processes count as steps."""
    with _dying(step, files, processes) as taken:
        try:
            command()
        except Killed:
            return True
    assert next(taken) <= step, "the command has outlived its death"
    return False


@contextmanager
def _dying(step, files, processes):
    taken = itertools.count()
    thread = threading.current_thread()

    def guarded(call, counts=lambda *_: True):
        def run(*arguments, **options):
            in_command = threading.current_thread() is thread and not asyncio._get_running_loop()
            if in_command and counts(*arguments) and next(taken) >= step:
                if call is fdopen:
                    os.close(arguments[0])  # the killed command leaves an empty file behind
                raise Killed
            return call(*arguments, **options)

        return run

    fdopen = os.fdopen
    with ExitStack() as stack:
        for name in _FILE_CALLS if files else ():
            stack.enter_context(patch.object(os, name, guarded(getattr(os, name))))
        for name in _BUCKET_CALLS if files else ():
            stack.enter_context(
                patch(f"{_BUCKET}.{name}", guarded(resolve_name(f"{_BUCKET}.{name}")))
            )
        start = guarded(subprocess.Popen._execute_child, lambda *_: processes)
        stack.enter_context(patch.object(subprocess.Popen, "_execute_child", start))
        request = guarded(HTTPConnection.putrequest, lambda _, method, *rest: method != "GET")
        stack.enter_context(patch.object(HTTPConnection, "putrequest", request))
        stack.enter_context(patch.object(Output, "result", guarded(Output.result)))
        # Only the process is killed, so no fsync is needed.
        stack.enter_context(patch.object(os, "fsync", lambda _: None))
        yield taken

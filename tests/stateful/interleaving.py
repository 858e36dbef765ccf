"""Runs several synchronous commands at once on simulated time, in an order that depends only on a
seed.

Each command has a thread, but only one thread runs at any moment. When a command would run the
nodes' event loop to wait for an answer, it starts a task instead, and lets the caller's thread run
the loop. So the commands' requests overlap inside the nodes.
"""

import asyncio
import os
import sys
import threading
from contextlib import ExitStack
from unittest.mock import patch

import typer.main

from node.cli.client import rest

DELAYS_S = (0, 0, 0, 0.005, 0.001, 0.003, 0.01, 0.1)
"""Each request is delayed by one of these. A message between nodes takes about a millisecond."""


def interleaved(loop, calls, rng):
    """Returns the result of each call."""
    run = loop.run_until_complete
    commands = [_Command(call) for call in calls]

    async def delayed(awaitable, delay_s):
        await asyncio.sleep(delay_s)
        return await awaitable

    def wait(awaitable):
        return threading.current_thread().wait_for(
            loop.create_task(delayed(awaitable, rng.choice(DELAYS_S)))
        )

    with ExitStack() as stack:
        stack.enter_context(patch.object(loop, "run_until_complete", wait))
        # Each command patches it.
        stack.enter_context(patch.object(typer.main, "get_command", typer.main.get_command))
        for command in commands:
            command.resume()
        while waiting := [command for command in commands if command.task]:
            run(
                asyncio.wait(
                    [command.task for command in waiting], return_when=asyncio.FIRST_COMPLETED
                )
            )
            for command in [command for command in waiting if command.task.done()]:
                command.resume()
    return [command.result() for command in commands]


class _Command(threading.Thread):
    def __init__(self, call):
        super().__init__(daemon=True)
        self.task = None
        """The task that the command is waiting for."""
        self._call = call
        self._value = None
        self._error = None
        self._process = _process()
        self._resumed = threading.Semaphore(0)
        self._paused = threading.Semaphore(0)
        self.start()

    def resume(self):
        """Lets the command run until it waits or ends."""
        outer = _swap(self._process)
        self._resumed.release()
        self._paused.acquire()
        self._process = _swap(outer)

    def wait_for(self, task):
        self.task = task
        self._paused.release()
        self._resumed.acquire()
        return task.result()

    def run(self):
        self._resumed.acquire()
        try:
            self._value = self._call()
        except BaseException as error:
            self._error = error
        self.task = None
        self._paused.release()

    def result(self):
        self.join()
        if self._error:
            raise self._error
        return self._value


def _process():
    """Returns the global state that each command would have to itself in a real process."""
    return (
        sys.stdout,
        sys.stderr,
        list(rest._wallet),
        {key: value for key, value in os.environ.items() if "GITQUORUM" in key},
    )


def _swap(state):
    *_, variables = before = _process()
    for key in variables:
        del os.environ[key]
    sys.stdout, sys.stderr, rest._wallet[:], variables = state
    os.environ.update(variables)
    return before

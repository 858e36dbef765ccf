"""Counts the Python calls of every process that is started with this folder on ``PYTHONPATH``; ``bench/calls.py`` reads them.

On SIGUSR2 the process writes ``calls.json`` into the folder where it was started: ``module:function``, and how often that was
called since the start. A call is every entry into a Python function, in all threads that ``threading`` starts; a coroutine or
generator counts again each time it goes on. Functions written in C do not count. The process becomes about three times slower.
"""

import json
import os
import signal
import sys
import threading
from collections import defaultdict
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from types import CodeType, FrameType

FILE = os.path.abspath("calls.json")

functions: dict[int, tuple[str, CodeType]] = {}
"""The module name and code object, by the code's ``id``. Keeping the object alive prevents reuse of its ``id``."""
calls: defaultdict[int, int] = defaultdict(int)


def count(frame: FrameType, event: str, argument: object) -> None:
    if event == "call":
        code = frame.f_code
        key = id(code)
        if key not in functions:
            functions[key] = frame.f_globals.get("__name__", "?"), code
        calls[key] += 1  # no other thread can come in between: CPython switches at calls and jumps only


def tell(number: int, frame: FrameType | None) -> None:
    """Writes the counts to ``FILE`` atomically."""
    told: defaultdict[str, int] = defaultdict(int)
    for key, times in dict(calls).items():
        module, code = functions[key]
        told[f"{module}:{code.co_qualname}"] += times
    with open(FILE + ".part", "w") as file:
        file.write(json.dumps(told))
    os.replace(FILE + ".part", FILE)


def run_hidden() -> None:
    """Runs the system's ``sitecustomize`` (Debian has one), which this one shadows: Python imports only the first."""
    hidden = PathFinder.find_spec(__name__, [path for path in sys.path if path != os.path.dirname(__file__)])
    if hidden is not None and hidden.loader is not None:
        hidden.loader.exec_module(module_from_spec(hidden))


run_hidden()
signal.signal(signal.SIGUSR2, tell)
threading.setprofile(count)
sys.setprofile(count)

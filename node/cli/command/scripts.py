"""Tells a command that a script has started from one that a person has typed. Both may have a
terminal, but only the second should prompt."""

import os
import re
import sys
from itertools import takewhile
from pathlib import Path

_SHELLS = ("sh", "bash", "dash", "ksh", "zsh")
_INTERPRETER = re.compile(r"(python|perl|ruby|node)[\d.]*")
_WRAPPERS = ("sudo", "timeout", "time", "flock", "find", "xargs")


def run_by_script() -> bool:
    """Whether ``make`` or a script has started this command, perhaps through wrappers."""
    if sys.platform != "linux":
        return False
    try:
        child = os.getpid()
        parent = os.getppid()
        while _is_wrapper(parent):
            child = parent
            parent = _parent_of(parent)
        return _has_no_job_control(parent, child) and _is_script(parent)
    except OSError:
        return False


def _is_wrapper(process: int) -> bool:
    """``sh -c`` counts too, because that is how many languages run a command line."""
    program, *arguments = _command_of(process)
    if program in _SHELLS and _has_command_line(arguments):
        return os.getpgid(process) != process
    return program in _WRAPPERS


def _has_command_line(arguments: list[str]) -> bool:
    """A ``-c`` after the name of a script is that script's option."""
    return "-c" in takewhile(lambda each: each.startswith("-"), arguments)


def _has_no_job_control(parent: int, child: int) -> bool:
    """An interactive shell puts each command into a process group of its own, and a script does
    not. ``timeout`` makes its own group, but the script then stays in the foreground."""
    group = os.getpgid(parent)
    if group == os.getpgid(child):
        return True
    return _command_of(child)[0] == "timeout" and group == os.tcgetpgrp(0)


def _is_script(process: int) -> bool:
    if "MAKELEVEL" in os.environ:
        return True
    program, *arguments = _command_of(process)
    if _INTERPRETER.fullmatch(program):
        # A program that opens a terminal for the command means to answer its prompts.
        return os.path.samefile(f"/proc/{process}/fd/0", "/proc/self/fd/0")
    has_operand = any(not each.startswith("-") for each in arguments)
    return program in _SHELLS and has_operand and not _has_command_line(arguments)


def _command_of(process: int) -> list[str]:
    line = Path(f"/proc/{process}/cmdline").read_text(errors="replace")
    program, *arguments = line.rstrip("\0").split("\0")
    return [Path(program).name, *arguments]


def _parent_of(process: int) -> int:
    status = Path(f"/proc/{process}/stat").read_text(errors="replace")
    _state, parent, *_ = status.rpartition(")")[2].split()
    return int(parent)

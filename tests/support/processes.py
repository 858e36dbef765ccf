"""Inspects processes that may exit at any moment, even between two reads of ``/proc``."""

from contextlib import suppress

import psutil


def is_alive(pid: int) -> bool:
    """A zombie counts as alive while it has other threads, because those threads keep its files and
    ports open."""
    try:
        process = psutil.Process(pid)
        return process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
    except psutil.NoSuchProcess:
        return False


def command_line(process: psutil.Process) -> list[str]:
    """Returns an empty list if the process has exited, or if access to it is denied."""
    with suppress(psutil.Error):
        return process.cmdline()
    return []


def children_running(word: str) -> list[psutil.Process]:
    """Returns the living children of this process that have ``word`` among their arguments."""
    return [child for child in psutil.Process().children() if word in command_line(child)]

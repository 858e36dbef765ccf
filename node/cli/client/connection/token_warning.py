"""Keeps a node's warning that the command's token expires soon, so that it is shown only once."""

from collections.abc import Iterator
from contextlib import contextmanager

from node.cli.client.progress import Reporter

_latest = [""]
"""A stack with the latest warning of each running command."""


@contextmanager
def shown_afterwards(reporter: Reporter) -> Iterator[None]:
    """Shows the warning at the end, where long output does not hide it."""
    _latest.append("")
    try:
        yield
    finally:
        line = _latest.pop()
        if line:
            reporter.warning(line)


def note(line: str | None) -> None:
    if line:
        _latest[-1] = line


def forget() -> None:
    """Drops the warning, because the command has replaced or revoked its own token."""
    _latest[-1] = ""

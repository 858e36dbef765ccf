"""Tracks the commits that have taken effect, but may not be in the journal yet (J1).

Their changes must not be written out before the journal has them (F1).
"""

import asyncio
from collections import deque
from math import inf

from node.protocol.consensus.acceptor import AcceptorRecord, WriteVerdict

Writing = asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]


def unwritten(commit: Writing) -> str:
    """Return the error message of a commit's finished journal write, or "" if it succeeded."""
    error = commit.exception()
    if error is not None:
        return str(error) or type(error).__name__
    verdict, _ = commit.result()
    if verdict in (WriteVerdict.DONE, WriteVerdict.REPEATED):
        return ""
    return f"the journal says {verdict.value}"


class PendingCommits:
    """The journal writes of one repository's commits, in version order."""

    def __init__(self) -> None:
        self._commits: deque[tuple[int, Writing]] = deque()

    def __bool__(self) -> bool:
        return bool(self._commits)

    def add(self, version: int, commit: Writing) -> None:
        self._commits.append((version, commit))

    def ends_with(self, version: int) -> bool:
        return bool(self._commits) and self._commits[-1][0] == version

    def blocks(self, version: int) -> bool:
        """Whether the commit of this version, or of an earlier one, is pending."""
        return bool(self._commits) and self._commits[0][0] <= version

    def first_unfinished(self) -> int | None:
        """Return the first version whose commit is still being written."""
        return next((version for version, commit in self._commits if not commit.done()), None)

    def first_unwritten(self) -> float:
        """Return the first version whose commit is unfinished or has failed, or infinity."""
        return next((version for version, commit in self._commits if not _is_written(commit)), inf)

    def first_error(self) -> str:
        """Return why the first commit was not written. Its write must have finished."""
        return unwritten(self._commits[0][1])

    def drop_written(self) -> None:
        while self._commits and _is_written(self._commits[0][1]):
            self._commits.popleft()


def _is_written(commit: Writing) -> bool:
    return commit.done() and not unwritten(commit)

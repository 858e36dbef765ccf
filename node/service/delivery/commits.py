"""Lists the commits that a ref update added, for inclusion in webhook events."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from node.common.ports.errors import FetchFailed
from node.common.ports.object_reader import Log, ObjectReader
from node.protocol.model.ids import ZERO_OID, Oid

COMMITS_MAX = 100
LOG_BYTES_MAX = 256 * 1024
LOG_S = 5.0

_FIELDS = ("%H", "%T", "%ct", "%an", "%ae", "%cn", "%ce", "%B")
_FORMAT = "".join(f"%x00{each}" for each in _FIELDS)


@dataclass(frozen=True, slots=True)
class PushedCommit:
    oid: str
    tree: str
    committed_at: int
    author: tuple[str, str]
    """Name and email address."""
    committer: tuple[str, str]
    message: str
    paths: dict[str, str] = field(default_factory=dict)
    """Git's status letter for each path that differs from the first parent."""


@dataclass(frozen=True, slots=True)
class Added:
    """The new commits, oldest first. Beyond a limit, only the newest are listed, and none has
    paths: a partial list of paths would make a receiver's filter skip a build that is needed."""

    commits: Sequence[PushedCommit] = ()
    head: PushedCommit | None = None
    forced: bool = False


async def added(reader: ObjectReader, name: str, old: Oid, new: Oid, base: Oid) -> Added:
    """Returns the commits added by a ref update.
    For a new ref, commits reachable from ``base`` do not count as added."""
    if new == ZERO_OID:
        return Added()
    log = partial(_log, reader, name)
    known = base if old == ZERO_OID else old
    commits, is_whole = await log(Log(new, known, COMMITS_MAX + 1, _FORMAT, paths=True))
    if not is_whole or len(commits) > COMMITS_MAX:
        commits, is_whole = await log(Log(new, known, COMMITS_MAX, _FORMAT))

    newest = commits or (await log(Log(new, ZERO_OID, 1, _FORMAT))).commits
    listed = commits if is_whole else newest
    forced = old != ZERO_OID and bool((await log(Log(old, new, 1, _FORMAT))).commits)
    return Added(listed[::-1], newest[0] if newest else None, forced)


class _Listing(NamedTuple):
    commits: list[PushedCommit]
    """Newest first."""
    is_whole: bool


async def _log(reader: ObjectReader, name: str, wanted: Log) -> _Listing:
    """Returns the commits that fit in ``LOG_BYTES_MAX``. If not even the first one fits, it is
    truncated. The list is empty if git is too slow, or the commits were garbage collected."""
    wanted = replace(wanted, with_graph=True)
    output = bytearray()
    with suppress(FetchFailed, TimeoutError):
        async with asyncio.timeout(LOG_S), aclosing(reader.export(name, wanted)) as pieces:
            async for piece in pieces:
                output += piece
                if len(output) > LOG_BYTES_MAX:
                    commits = _parsed(output[:LOG_BYTES_MAX] + b"\0")
                    return _Listing(commits[:-1] or commits, is_whole=False)
        return _Listing(_parsed(output), is_whole=True)
    return _Listing([], is_whole=False)


def _parsed(output: bytearray) -> list[PushedCommit]:
    """Parses the NUL-separated log, which may end after any field.
    Each commit is an empty string, followed by its fields and then (status, path) pairs."""
    commits: list[PushedCommit] = []
    words = iter(output.decode(errors="replace").split("\0")[:-1])
    for word in words:
        if word:
            commits[-1].paths[next(words, "")] = word.strip()
            continue
        fields = [next(words, "") for _ in _FIELDS]
        oid, tree, at, author, author_email, committer, committer_email, message = fields
        at_s = int(at) if at.isdecimal() and len(at) < 12 else 0
        commits.append(
            PushedCommit(
                oid,
                tree,
                at_s,
                (author, author_email),
                (committer, committer_email),
                message.rstrip("\n"),
            )
        )
    return commits

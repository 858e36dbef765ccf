"""Lists the commits that a ref update added, for inclusion in webhook events."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from itertools import islice

from node.ports.errors import FetchFailed
from node.ports.object_reader import Log, ObjectReader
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
    """The new commits, oldest first.
    If a limit is exceeded, the list is empty, as a partial list misleads path filters."""

    commits: Sequence[PushedCommit] = ()
    head: PushedCommit | None = None
    forced: bool = False


async def added(reader: ObjectReader, name: str, old: Oid, new: Oid, base: Oid) -> Added:
    """Returns the commits added by a ref update.
    For a new ref, commits reachable from ``base`` do not count as added."""
    if new == ZERO_OID:
        return Added()
    commits = await _log(
        reader,
        name,
        Log(new, base if old == ZERO_OID else old, COMMITS_MAX + 1, _FORMAT, paths=True),
    )
    heads = commits or await _log(reader, name, Log(new, ZERO_OID, 1, _FORMAT))
    forced = old != ZERO_OID and bool(await _log(reader, name, Log(old, new, 1, _FORMAT)))
    return Added(
        commits[::-1] if len(commits) <= COMMITS_MAX else (), heads[0] if heads else None, forced
    )


async def _log(reader: ObjectReader, name: str, wanted: Log) -> list[PushedCommit]:
    """Returns an empty list if a limit is exceeded or the commits were garbage collected.
    The event is sent anyway."""
    wanted = replace(wanted, with_graph=True)
    output = bytearray()
    with suppress(FetchFailed, TimeoutError):
        async with asyncio.timeout(LOG_S), aclosing(reader.export(name, wanted)) as pieces:
            async for piece in pieces:
                output += piece
                if len(output) > LOG_BYTES_MAX:
                    return []
        return _parsed(iter(output.decode(errors="replace").split("\0")[:-1]))
    return []


def _parsed(words: Iterator[str]) -> list[PushedCommit]:
    """Parses the NUL-separated log.
    Each commit is an empty string, followed by its fields and then (status, path) pairs."""
    commits: list[PushedCommit] = []
    for word in words:
        if word:
            commits[-1].paths[next(words)] = word.strip()
            continue
        fields = islice(words, len(_FIELDS))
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

"""A log of JSON lines, stored as a short chain of commits. The first commit holds the result of the
last compaction.

A write adds one small commit. If the chain is too long, the write merges the newest commits
instead, as in a log-structured merge tree. The log is compacted only when it has doubled. So a line
is rewritten only a few times, however long the log is.
"""

from collections.abc import Sequence

from node.service.metadata.commits import MetadataCommit

DEPTH_MAX = 32
"""The maximum number of commits in a chain."""
SLACK_BYTES = 4096
"""The least growth between two compactions."""


def messages_of(tip: MetadataCommit | None) -> list[bytes]:
    """Returns the parts of the log, newest first.
    Each part consists of whole lines, oldest first."""
    messages = []
    while tip:
        messages.append(tip.message)
        tip = tip.parents[0] if tip.parents else None
    return messages


def text_of(tip: MetadataCommit | None) -> bytes:
    return b"".join(reversed(messages_of(tip)))


def has_doubled(tip: MetadataCommit | None) -> bool:
    """Whether the log is due for compaction."""
    *newer, first = map(len, messages_of(tip) or [b""])
    return bool(newer) and sum(newer) >= max(first, SLACK_BYTES)


def appended(tip: MetadataCommit | None, lines: bytes) -> tuple[bytes, Sequence[MetadataCommit]]:
    """Returns the message and the parents of a commit that appends ``lines``."""
    if tip and tip.count >= DEPTH_MAX:
        while tip.parents and (tip.count >= DEPTH_MAX or len(tip.message) <= len(lines)):
            lines = tip.message + lines
            tip = tip.parents[0]
    return lines, (tip,) if tip else ()

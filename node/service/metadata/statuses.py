"""Commit statuses as lines of a log (``chains.py``). The first byte of a commit's ID selects one of
256 logs.

Only compaction removes statuses (``retention.py``), so a read does not depend on any clock.
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from typing import get_args

import msgspec
from msgspec import structs

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import RefName
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.protocol.model.register import Register
from node.service.metadata import chains, retention
from node.service.metadata.commits import LOOP_BYTES_MAX, MetadataCommit, size_bytes_of
from node.service.metadata.edits import Applied, Attempt, Edit
from node.service.metadata.records import State, Status
from node.service.metadata.retention import DECODER, encoded, latest
from node.service.metadata.store import MetadataStore

__all__ = [
    "State",
    "Status",
    "adding",
    "combined_state",
    "has_statuses",
    "latest",
    "log_of",
    "of_commits",
]

CONTEXTS_MAX = 1000


def adding(status: Status) -> Edit[Status]:
    def apply(tip: MetadataCommit | None, attempt: Attempt) -> Applied[Status]:
        messages = chains.messages_of(tip)
        now = attempt.now
        _check_room(status, messages, size_bytes_of(tip))
        last_id = (
            DECODER.decode(messages[0][messages[0].rfind(b"\n", 0, -1) + 1 :]).id
            if messages and messages[0]
            else 0
        )
        id_ms = max(now.best_ms, (last_id >> 8) + 1)
        new = structs.replace(
            status,
            id=id_ms << 8 | int(status.commit[:2], 16),
            created_ms=0 if id_ms == now.best_ms else now.best_ms,
            kept_from_ms=0 if now.agreed else now.latest_ms,
        )
        return Applied(attempt.builder.commit(*chains.appended(tip, encoded([new]))), new)

    return Edit(log_of(status.commit), apply)


async def of_commits(
    store: MetadataStore, register: Register, commits: Collection[str]
) -> Mapping[str, Sequence[Status]]:
    """Returns the statuses of each commit, newest first."""
    tips = await store.loader.tips(register, set(map(log_of, commits)))

    def read() -> Mapping[str, Sequence[Status]]:
        return {
            commit: _of_commit(chains.messages_of(tips[log_of(commit)]), commit)
            for commit in commits
        }

    return (
        read()
        if sum(map(size_bytes_of, tips.values())) <= 8 * LOOP_BYTES_MAX
        else await asyncio.to_thread(read)
    )


async def has_statuses(store: MetadataStore, register: Register, commit: str) -> bool:
    ref = log_of(commit)
    tip = (await store.loader.tips(register, [ref]))[ref]
    return any(_beginning(commit) in message for message in chains.messages_of(tip))


def combined_state(states: Collection[State]) -> State:
    if "error" in states or "failure" in states:
        return "failure"
    return "success" if set(states) == {"success"} else "pending"


def _check_room(status: Status, messages: Sequence[bytes], size_bytes: int) -> None:
    """Raises ``EditRefused`` if there is no room for a new context.
    The log is decoded only if it is near a limit."""
    beginnings = [_beginning(status.commit, state, status.context) for state in get_args(State)]
    if any(beginning in message for message in messages for beginning in beginnings):
        return
    beginning = _beginning(status.commit)
    if (
        size_bytes <= retention.LOG_BYTES_MAX
        and sum(message.count(beginning) for message in messages) < CONTEXTS_MAX
    ):
        return
    contexts = {each.context.casefold() for each in _of_commit(messages, status.commit)}
    if status.context.casefold() in contexts:
        return
    if len(contexts) >= CONTEXTS_MAX:
        raise EditRefused(f"a commit may have at most {CONTEXTS_MAX:,} contexts")
    if size_bytes > retention.LOG_BYTES_MAX:
        raise EditRefused(
            f"the commits that begin with {status.commit[:2]} have over "
            f"{retention.LOG_BYTES_MAX >> 20} MiB of statuses, and too few can expire; "
            "delete their branches and tags, or set their failed and pending contexts to success"
        )


def log_of(commit: str) -> RefName:
    return RefName(STATUSES_PREFIX + commit[:2])


def _beginning(*fields: str) -> bytes:
    """Returns the prefix of the lines with these first fields.
    It cannot occur in mid-line, because JSON escapes quotes."""
    return msgspec.json.encode(fields)[:-1] + b","


def _of_commit(messages: Sequence[bytes], commit: str) -> list[Status]:
    beginning = _beginning(commit)
    parts = (part for message in messages for part in message.split(beginning)[:0:-1])
    return [DECODER.decode(beginning + part[: part.index(b"\n")]) for part in parts]

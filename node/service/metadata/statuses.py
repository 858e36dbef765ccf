"""Commit statuses as lines of a log. The first byte of a commit's ID selects one of 256 logs.

The statuses of a commit expire together. If they expired one by one, a failed check could vanish and leave a success behind.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Literal

import msgspec
from msgspec import Struct, structs

from node.ports.errors import EditRefused
from node.protocol.model.ids import RefName
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.protocol.model.register import Register
from node.service.metadata.chains import LogKind
from node.service.metadata.store import Edit, MetadataStore

KEEP_MS = 400 * 86_400_000
"""How long a commit's statuses are kept after its last status."""
LOG_BYTES_MAX = 512 * 1024
CONTEXTS_MAX = 1000
HISTORY_MAX = 500
"""Compaction keeps this many of a commit's newest statuses, and also the latest status of every context."""

State = Literal["error", "failure", "pending", "success"]


class Status(Struct, frozen=True, array_like=True, gc=False):
    commit: str
    state: State
    context: str
    description: str | None
    target_url: str | None
    creator: str
    id: int = 0
    """The time in milliseconds, followed by the first byte of the commit's ID. IDs increase within a log."""

    @property
    def at_ms(self) -> int:
        return self.id >> 8


_DECODER = msgspec.json.Decoder(Status)


def adding(status: Status) -> Edit:
    def line(text: bytes, register: Register, now_ms: int) -> bytes:
        may_be_full = text.count(_beginning(status.commit)) >= CONTEXTS_MAX
        if may_be_full and len(latest([status, *_of_commit(text, status.commit, now_ms)])) > CONTEXTS_MAX:
            raise EditRefused(f"a commit may have at most {CONTEXTS_MAX:,} contexts")
        last_ms = _DECODER.decode(text[text.rfind(b"\n", 0, -1) + 1 :]).at_ms if text else 0
        return _encoded([structs.replace(status, id=max(now_ms, last_ms + 1) << 8 | int(status.commit[:2], 16))])

    return Edit(_ref_of(status.commit), _KIND, line)


async def of_commits(store: MetadataStore, register: Register, commits: Collection[str]) -> Mapping[str, Sequence[Status]]:
    """Returns the statuses of each commit, newest first."""
    logs, now_ms = await store.read(register, set(map(_ref_of, commits))), store.now_ms()
    return {commit: _of_commit(logs[_ref_of(commit)], commit, now_ms) for commit in commits}


async def has_statuses(store: MetadataStore, register: Register, commit: str) -> bool:
    return _beginning(commit) in (await store.read(register, [ref := _ref_of(commit)]))[ref]


def latest(statuses: Sequence[Status]) -> list[Status]:
    """Returns the latest status of each context, ignoring the context's case. ``statuses`` must be sorted newest first."""
    return list({status.context.casefold(): status for status in reversed(statuses)}.values())


def combined_state(current: Collection[Status]) -> State:
    states = {status.state for status in current}
    return "failure" if states & {"error", "failure"} else "success" if states == {"success"} else "pending"


def _ref_of(commit: str) -> RefName:
    return RefName(STATUSES_PREFIX + commit[:2])


def _beginning(commit: str) -> bytes:
    """Returns the prefix of this commit's log lines. The prefix cannot occur in mid-line, because JSON escapes quotes."""
    return b'["%b",' % commit.encode()


def _of_commit(text: bytes, commit: str, now_ms: int) -> list[Status]:
    lines = (_beginning(commit) + part[: part.index(b"\n")] for part in text.split(_beginning(commit))[:0:-1])
    return list(_unexpired(map(_DECODER.decode, lines), now_ms))


def _unexpired(statuses: Iterable[Status], now_ms: int) -> Iterator[Status]:
    """Filters one commit's statuses (newest first), dropping expired ones. A new status does not revive expired statuses."""
    for status in statuses:
        if now_ms - status.at_ms > KEEP_MS:
            return
        now_ms = status.at_ms
        yield status


def _compacted(text: bytes, now_ms: int) -> bytes:
    """Drops expired statuses. If the log is full, also drops the least recently updated commits until 25% of it is free."""
    by_commit = defaultdict[str, list[Status]](list)
    for status in reversed(_DECODER.decode_lines(text)):
        by_commit[status.commit].append(status)
    kept, room = list[Status](), LOG_BYTES_MAX * 3 // 4 if len(text) > LOG_BYTES_MAX else LOG_BYTES_MAX
    for statuses in by_commit.values():
        needed = list(_unexpired(statuses, now_ms))
        if len(needed) > HISTORY_MAX:
            needed = list({*needed[:HISTORY_MAX], *latest(needed)})
        if (room := room - len(_encoded(needed))) < 0 and kept:
            break
        kept += needed
    return _encoded(sorted(kept, key=lambda status: status.id))


_encoded = msgspec.json.Encoder().encode_lines
_KIND = LogKind(_compacted, LOG_BYTES_MAX)

"""Records each client request and its response as an ``Operation``, in memory and as JSON lines.

All clients of a run are in one process, so ``start`` and ``end`` come from one monotonic clock and
can be compared. Every push creates a new object, so each value (an oid) is written by at most one
operation. The checkers rely on that to identify the writer of a value.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any

ZERO = "0" * 40
"""As an old value, this means that the ref does not exist. As a new value, it deletes the ref."""

Refs = tuple[tuple[str, str], ...]
"""A ref table: (ref, oid), sorted."""

Value = Refs | None
"""A repository's refs, or ``None`` if it does not exist."""


class Kind(Enum):
    """The kind of request."""

    PUSH = "push"
    """An atomic compare-and-swap of one or more refs, by stock git or as a raw request."""
    CREATE = "create"
    DELETE = "delete"
    RENAME = "rename"
    READ = "read"
    """A linearizable read of the whole ref table."""
    LOCAL_READ = "local-read"
    """A read that may be stale, but must return a value that once existed."""


class Outcome(Enum):
    """The outcome that was reported to the client."""

    COMMITTED = "committed"
    """The write was committed, or the read was answered."""
    ABORTED = "aborted"
    """The write was attempted, and certainly had no effect."""
    REJECTED = "rejected"
    """The write was refused before any vote (stale old value, bad name, missing objects, no
    quorum), so it had no effect."""
    UNKNOWN = "unknown"
    """The response was "unknown", or none arrived.
    The operation may take effect at any time after its start, or never."""
    UNSENT = "unsent"
    """The connection failed, so the request was never sent."""


@dataclass(frozen=True, slots=True, order=True)
class Update:
    """One ref of a push."""

    ref: str
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class Post:
    """One POST of a push, as the load balancer saw it."""

    node: int
    answer: str = ""
    """What the node answered, if it did so before git ended."""
    dropped: str = ""
    """The fault that kept the answer from git, if any."""

    def __str__(self) -> str:
        dropped = f" ({self.dropped})" if self.dropped else ""
        return f"POST to node-{self.node}{dropped}: {self.answer or 'no answer'}"


@dataclass(frozen=True, slots=True)
class Operation:
    """One client request. ``start`` is taken just before sending and ``end`` just after reading the
    response, in seconds."""

    number: int
    client: str
    kind: Kind
    repository: str
    node: int
    start: float
    end: float
    outcome: Outcome
    updates: tuple[Update, ...] = ()
    value: Value = None
    """For a read, the returned value."""
    version: int | None = None
    """The version at which a write was committed or a read was served."""
    transaction: str | None = None
    reason: str = ""
    via: str = "rest"
    """``git``, ``raw`` or ``rest``."""
    to: str = ""
    """For a rename, the requested new name."""
    renamed: str = ""
    """For an acknowledged rename, the ID of the renamed repository."""
    sent_bytes: int = 0
    """The size of a raw request's body."""
    posts: tuple[Post, ...] = ()
    """For a push by stock git over HTTP, each POST that reached a node.
    There are two if curl has repeated it."""

    @property
    def writes(self) -> bool:
        """Whether the operation writes a repository's value.
        A rename writes only the list of repositories."""
        return self.kind in (Kind.PUSH, Kind.CREATE, Kind.DELETE)

    @property
    def may_have_effect(self) -> bool:
        return self.writes and self.outcome in (Outcome.COMMITTED, Outcome.UNKNOWN)

    def __str__(self) -> str:
        what = (
            " ".join(f"{each.ref} {short(each.old)}→{short(each.new)}" for each in self.updates)
            or self.to
        )
        if self.kind in (Kind.READ, Kind.LOCAL_READ) and self.outcome is Outcome.COMMITTED:
            what = shown(self.value)
        at = f" v{self.version}" if self.version is not None else ""
        return (
            f"#{self.number} {self.start:.3f}–{self.end:.3f} {self.client} node-{self.node} "
            f"{self.kind.value} {self.repository} {what} {self.outcome.value}{at}"
        )


def short(oid: str) -> str:
    return "none" if oid == ZERO else oid[:8]


def shown(value: Value) -> str:
    """Formats a value for display."""
    if value is None:
        return "no repository"
    return " ".join(f"{ref}={short(oid)}" for ref, oid in value) or "no refs"


def refs(mapping: Iterable[tuple[str, str]] | dict[str, str]) -> Refs:
    return tuple(sorted(mapping.items() if isinstance(mapping, dict) else mapping))


@dataclass
class History:
    """The operations of a run.
    Each is also appended to ``file`` at once, so that the file is complete if the run crashes."""

    file: Path | None = None
    operations: list[Operation] = field(default_factory=list)

    def add(self, operation: Operation) -> None:
        self.operations.append(operation)
        if self.file is not None:
            with self.file.open("a") as file:
                file.write(json.dumps(as_json(operation)) + "\n")

    def by_repository(self) -> dict[str, list[Operation]]:
        found: dict[str, list[Operation]] = {}
        for operation in self.operations:
            found.setdefault(operation.repository, []).append(operation)
        return found


def as_json(operation: Operation) -> dict[str, Any]:
    return asdict(operation) | {"kind": operation.kind.value, "outcome": operation.outcome.value}


def read(file: Path) -> Iterator[Operation]:
    """Reads a file written by ``History``."""
    for line in file.read_text().splitlines():
        data = json.loads(line)
        yield Operation(
            **data
            | {
                "kind": Kind(data["kind"]),
                "outcome": Outcome(data["outcome"]),
                "updates": tuple(Update(**each) for each in data["updates"]),
                "posts": tuple(Post(**each) for each in data.get("posts", ())),
                "value": None
                if data["value"] is None
                else refs((ref, oid) for ref, oid in data["value"]),
            }
        )

"""Identifiers of the protocol: nodes, registers, changes, ballots, and positions in history.

Each is a distinct type, never a bare ``str``: ``NewType`` costs nothing at run time, and lets mypy
reject an oid where a digest is expected. ``names.py`` validates user input and data from the
network.
"""

from dataclasses import dataclass
from hashlib import sha256
from typing import NewType

NodeId = NewType("NodeId", str)
"""A configured member of the cluster, for example ``node-1``.
It is bound to one journal and one key."""

RepoId = NewType("RepoId", str)
"""A repository's permanent ID: its original name in lower case, plus a suffix if that ID was
already in use."""

OwnerId = NewType("OwnerId", str)
"""An account or a group, in lower case: the first half of a ``RepoId``."""

TxnId = NewType("TxnId", str)
"""The ID of one client request for a change. It is never reused."""

Oid = NewType("Oid", str)
"""A Git object name, in hexadecimal digits. Its length depends on the ``ObjectFormat``."""

RefName = NewType("RefName", str)
"""A full ref name, for example ``refs/heads/main``."""

Digest = NewType("Digest", str)
"""SHA-256, 64 hexadecimal digits."""

ZERO_OID = Oid("0" * 40)
"""Means "no object" in every object format.
It is the old value of a new ref, and the new value of a deleted ref."""

_FORWARDED = "ffff"
_CHECKSUM_PRIME = 251

ROUNDS_PER_SET = 10**12
"""Voter set n starts at round ``n * ROUNDS_PER_SET``.
Ballots thus identify their set, and grow from set to set (P11)."""


@dataclass(frozen=True, slots=True, order=True)
class Ballot:
    """A Paxos round number. ``node`` owns ``(round, node)``. Attempt 0 is the claim, and later
    attempts are proposals.

    Invariant: the value proposed at a ballot never changes, so a resent message is identical to the
    original.
    """

    round: int
    node: NodeId
    attempt: int

    def __post_init__(self) -> None:
        if self.round < 0 or self.attempt < 0:
            raise ValueError(f"ballot {self.round}.{self.node}.{self.attempt} is negative")

    @property
    def set_number(self) -> int:
        return self.round // ROUNDS_PER_SET

    def owned_by_same(self, other: Ballot) -> bool:
        """Whether both ballots belong to the same round of the same node, and differ at most in the
        attempt."""
        return (self.round, self.node) == (other.round, other.node)

    def next_attempt(self) -> Ballot:
        return Ballot(self.round, self.node, self.attempt + 1)

    def __str__(self) -> str:
        return f"{self.round}.{self.node}.{self.attempt}" if self.round or self.node else "none"


NO_BALLOT = Ballot(0, NodeId(""), 0)
"""Sorts below every ballot that a node can own."""


@dataclass(frozen=True, slots=True)
class Position:
    """A point in a repository's history: the number of committed changes, and the hash chained over
    them.

    A base is always a position. Two positions with the same version but different digests are
    unordered, and raise an alarm.
    """

    version: int
    digest: Digest

    def __post_init__(self) -> None:
        if self.version < 0:
            raise ValueError(f"version {self.version} is negative")

    def __str__(self) -> str:
        return f"v{self.version}:{self.digest[:8]}"


ORIGIN = Position(0, Digest("0" * 64))
"""Version 0: the repository never existed."""


def digest_of(*lines: str) -> Digest:
    """Return the SHA-256 of the lines, joined by newlines.
    No line may contain a newline; use ``json.dumps`` if in doubt."""
    return Digest(sha256("\n".join(lines).encode("utf-8", "surrogatepass")).hexdigest())


def with_checksum(stem: str) -> TxnId:
    """Appends two hexadecimal digits that reveal any one wrong character, any swap of two
    neighbors, and most other mistakes."""
    return TxnId(f"{stem}{int.from_bytes(stem.encode()) % _CHECKSUM_PRIME:02x}")


def has_checksum(txn: TxnId) -> bool:
    """An ID from before cluster level 10 has one only by chance."""
    first_attempt = txn.partition(".")[0]
    return with_checksum(first_attempt[:-2]) == first_attempt


def as_forwarded(txn: TxnId) -> TxnId:
    """Marks the ID that a forwarding node chooses. Its client may look it up although later
    attempts have other IDs (C6). The ID keeps its form, and 56 random bits."""
    day, _, digits = txn.partition("-")
    return with_checksum(f"{day}-{_FORWARDED}{digits[:14]}")


def is_forwarded(txn: TxnId) -> bool:
    """Whether this is the first attempt of a forwarded request.
    It is also true, harmlessly, of one in 65,536 other IDs."""
    return txn.partition("-")[2].startswith(_FORWARDED) and "." not in txn


def number_of(name: str) -> int:
    """Derives a GitHub-style numeric ID that is small enough for JavaScript to represent
    exactly."""
    return int.from_bytes(sha256(name.lower().encode()).digest()[:6])

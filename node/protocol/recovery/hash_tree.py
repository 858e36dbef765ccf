"""A hash tree over (repository, version, digest), for anti-entropy (R3). Nodes that agree need only
one comparison.

    root ── 16 subtrees ── … ── 16⁴ buckets, each with the positions of the repositories
                                whose SHA-256 has that prefix

A subtree's hash is the XOR of the hashes of all leaves below it, plus their count. An update takes
one step per level, and the order of updates does not matter. Two trees are compared from the root
down, only where they differ, so equal trees compare only their roots. Finding the differences takes
at most five requests, however many there are, since all differing subtrees of a level are requested
together.

The tree shows where nodes *differ*, never which one is right: only a higher committed version is
newer. XOR detects only accidental differences. Like the rest of the protocol, it does not protect
against a malicious voter.

Reference: Merkle trees for anti-entropy in Dynamo (DeCandia et al., SOSP 2007, 4.7).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from hashlib import sha256
from operator import xor
from typing import NamedTuple, Protocol

from node.protocol.model.ids import ORIGIN, Position, RepoId

DEPTH = 4
DIGITS = "0123456789abcdef"
LEAVES_MAX = 16
"""For a subtree with at most this many leaves, the reply lists the leaves.
This skips the last levels of a small tree."""

PREFIXES_MAX = 256
"""The maximum number of subtrees in one request."""

FINGERPRINT_MASK = 2**63 - 1


@dataclass(frozen=True, slots=True)
class Leaf:
    """One repository's committed position."""

    repository: RepoId
    position: Position


@dataclass(frozen=True, slots=True)
class Subtree:
    """The content below ``prefix``.
    Small subtrees and buckets list their leaves; others list 16 child hashes in order."""

    prefix: str
    leaves: tuple[Leaf, ...] = ()
    hashes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Difference:
    """A repository on which two trees differ.
    A position is ``None`` if that tree lacks the repository."""

    repository: RepoId
    mine: Position | None
    theirs: Position | None


class Sum(NamedTuple):
    """The number of leaves in a subtree, and the XOR of their hashes."""

    leaves: int = 0
    total: int = 0

    def __str__(self) -> str:
        return f"{self.leaves:x}:{self.total:064x}" if self.leaves else ""


class Cells(Protocol):
    """Storage for a tree's sums and leaves."""

    def sum(self, prefix: str) -> Sum: ...

    def set_sum(self, prefix: str, value: Sum) -> None: ...

    def below(self, prefix: str) -> Mapping[RepoId, Position]: ...

    def set_leaf(self, path: str, repository: RepoId, position: Position | None) -> None: ...


class MemoryCells:
    def __init__(self) -> None:
        self._sums: dict[str, Sum] = {}
        self._buckets: dict[str, dict[RepoId, Position]] = {}

    def sum(self, prefix: str) -> Sum:
        return self._sums.get(prefix, Sum())

    def set_sum(self, prefix: str, value: Sum) -> None:
        self._sums[prefix] = value

    def below(self, prefix: str) -> Mapping[RepoId, Position]:
        if len(prefix) == DEPTH or prefix not in self._sums:
            return self._buckets.get(prefix, {})
        return {name: at for digit in DIGITS for name, at in self.below(prefix + digit).items()}

    def set_leaf(self, path: str, repository: RepoId, position: Position | None) -> None:
        if position is None:
            del self._buckets[path][repository]
        else:
            self._buckets.setdefault(path, {})[repository] = position


class HashTree:
    """One node's committed positions.
    Only repositories with at least one committed change are included."""

    def __init__(self, leaves: Iterable[Leaf] = (), cells: Cells | None = None) -> None:
        self._cells = cells or MemoryCells()
        for leaf in leaves:
            self.put(leaf.repository, leaf.position)

    def __len__(self) -> int:
        return self._cells.sum("").leaves

    def put(self, repository: RepoId, position: Position | None) -> None:
        """Set the position of ``repository``. ``None`` removes it."""
        path = _path(repository)
        before = self.get(repository)
        if before == position:
            return
        self._cells.set_leaf(path, repository, position)

        added = 0
        change = 0
        if before is not None:
            added -= 1
            change ^= _hash(repository, before)
        if position is not None:
            added += 1
            change ^= _hash(repository, position)
        for depth in range(DEPTH + 1):
            prefix = path[:depth]
            count, total = self._cells.sum(prefix)
            self._cells.set_sum(prefix, Sum(count + added, total ^ change))

    def get(self, repository: RepoId) -> Position | None:
        return self._cells.below(_path(repository)).get(repository)

    def hash(self, prefix: str = "") -> str:
        """Return the hash of a subtree (by default the root), or "" if it has no leaves."""
        return str(self._cells.sum(prefix))

    def checksum(self, replaced: Mapping[RepoId, Position]) -> int:
        """Return the XOR of all leaves' fingerprints, as if some had these other positions.
        Raises ``ValueError`` if the root is damaged."""
        self.subtree("")
        total = self._cells.sum("").total & FINGERPRINT_MASK
        for repository, position in replaced.items():
            total ^= fingerprint(repository, self.get(repository) or ORIGIN)
            total ^= fingerprint(repository, position)
        return total

    def subtree(self, prefix: str) -> Subtree:
        """Return the subtree at ``prefix``.
        Raises ``ValueError`` if the tree is damaged and the parts do not add up."""
        whole = self._cells.sum(prefix)
        if len(prefix) >= DEPTH or whole.leaves <= LEAVES_MAX:
            leaves = sorted(self._cells.below(prefix).items())
            _check(whole, [Sum(1, _hash(name, at)) for name, at in leaves])
            return Subtree(prefix, tuple(Leaf(name, at) for name, at in leaves))
        parts = [self._cells.sum(prefix + digit) for digit in DIGITS]
        _check(whole, parts)
        return Subtree(prefix, hashes=tuple(map(str, parts)))

    def compare(self, theirs: Subtree) -> tuple[list[str], list[Difference]]:
        """Compare a peer's subtree with this tree.
        Return the prefixes to request next, and the differences found."""
        if theirs.hashes:
            children = [theirs.prefix + digit for digit in DIGITS]
            pairs = zip(children, theirs.hashes, strict=True)
            prefixes = [child for child, their_hash in pairs if their_hash != self.hash(child)]
            return prefixes, []

        other = {leaf.repository: leaf.position for leaf in theirs.leaves}
        own = self._cells.below(theirs.prefix)
        names = sorted(own.keys() | other.keys())
        differing = [name for name in names if own.get(name) != other.get(name)]
        return [], [Difference(name, own.get(name), other.get(name)) for name in differing]

    def __repr__(self) -> str:
        return f"<HashTree {len(self)} repositories {self.hash()[-8:]}>"


def fingerprint(repository: RepoId, position: Position) -> int:
    """Return the low bits of a leaf's hash, or 0 for version 0, which means "no copy"."""
    return _hash(repository, position) & FINGERPRINT_MASK if position.version else 0


def check_prefix(prefix: str) -> str:
    """Return ``prefix``. Raises ``ValueError`` unless it names a subtree."""
    if len(prefix) > DEPTH or set(prefix) - set(DIGITS):
        raise ValueError(f"{prefix!r} is not a subtree prefix")
    return prefix


def _check(whole: Sum, parts: Sequence[Sum]) -> None:
    leaves = sum(part.leaves for part in parts)
    total = reduce(xor, (part.total for part in parts), 0)
    if whole != Sum(leaves, total):
        raise ValueError("damaged hash tree: the parts of a subtree do not add up")


def _path(repository: RepoId) -> str:
    return sha256(repository.encode()).hexdigest()[:DEPTH]


def _hash(repository: RepoId, position: Position) -> int:
    leaf = f"{repository} {position.version} {position.digest}"
    return int.from_bytes(sha256(leaf.encode()).digest(), "big")

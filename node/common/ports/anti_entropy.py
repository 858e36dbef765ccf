"""Journal data for comparing a node with its peers. Idle repositories add nothing to the cost of a
comparison.

All of this data can be rebuilt. It is stored in the journal so that it can never be newer than the
changes themselves.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from node.protocol.messages import Summary
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.recovery.hash_tree import Difference, Subtree


class Bookmark(NamedTuple):
    """Records that this node has every change in a peer's journal up to ``sequence``."""

    journal: str = ""
    incarnation: int = 0
    sequence: int = 0


class Followed(Protocol):
    """Stores this node's read position in each peer's journal.
    Every method may raise ``StorageError``."""

    async def bookmark(self, peer: NodeId) -> Bookmark:
        """Returns the last saved bookmark, or an empty one if there is none or it is damaged."""
        ...

    async def keep(self, peer: NodeId, bookmark: Bookmark) -> None:
        """Saves a bookmark durably before returning.
        Commits that are already queued are written first."""
        ...

    async def lacking(self, summaries: Sequence[Summary]) -> Sequence[Summary]:
        """Returns the summaries whose positions this journal has not reached.
        A whole page is checked in one database query."""
        ...


class Checksum(NamedTuple):
    """Covers the copies that have not changed after some sequence number of the journal."""

    total: int
    """The XOR of their fingerprints."""
    later: Sequence[RepoId]
    """The others."""


class Tree(Protocol):
    """The hash tree over all committed positions (``hash_tree.py``).
    Every method may raise ``StorageError``."""

    per_peer: bool
    """Whether there is one tree per peer, covering the repositories on which both nodes vote.
    ``peer`` selects the tree. The tree of all copies, which has no peer, always exists."""

    async def roots(self) -> Mapping[str, str]:
        """Returns the root of each peer's tree."""
        ...

    async def grow(self, limit: int) -> str | None:
        """Adds at most ``limit`` changed repositories to the tree. Returns the root hash if the
        tree is now up to date. After a rejoin, or after damage, the tree is rebuilt from
        scratch."""
        ...

    async def checksum(self, sequence: int, limit: int) -> Checksum | None:
        """Returns ``None`` if the tree must be rebuilt, or if at least ``limit`` repositories have
        changed since ``sequence``, or since the tree has grown."""
        ...

    async def subtrees(self, prefixes: Sequence[str], peer: str = "") -> Sequence[Subtree]:
        """Returns the subtrees that a peer requested.
        Raises ``StorageError`` if any of them is damaged."""
        ...

    async def compare(
        self, theirs: Sequence[Subtree], peer: str = ""
    ) -> Sequence[tuple[list[str], list[Difference]]]:
        """Compares each of a peer's subtrees with the local tree, using ``HashTree.compare``."""
        ...

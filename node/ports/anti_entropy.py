"""What the journal keeps so that a node compares itself with its peers at a cost that does not grow with idle repositories.

All of it can be made again. It lies in the journal so that it is never newer than the changes that it stands for.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from node.protocol.hash_tree import Difference, Subtree
from node.protocol.ids import NodeId
from node.protocol.messages import Summary


class Bookmark(NamedTuple):
    """This node has every change of a peer's journal up to ``sequence``."""

    journal: str = ""
    incarnation: int = 0
    sequence: int = 0


class Followed(Protocol):
    """How far the journal of each peer was read. Every method may raise ``StorageError``."""

    async def bookmark(self, peer: NodeId) -> Bookmark:
        """The last one that was kept; an empty one if there is none, or if it is damaged."""
        ...

    async def keep(self, peer: NodeId, bookmark: Bookmark) -> None:
        """Durable on return, and not before the commits that are queued."""
        ...

    async def lacking(self, summaries: Sequence[Summary]) -> Sequence[Summary]:
        """Those whose position this journal has neither reached nor passed. One question for a page."""
        ...


class Tree(Protocol):
    """The hash tree over all committed positions (``protocol.hash_tree``). Every method may raise ``StorageError``."""

    per_peer: bool
    """Whether there is one tree for each peer instead, over the repositories that both vote on. ``peer`` selects it."""

    async def roots(self) -> Mapping[str, str]:
        """Of the peers' trees."""
        ...

    async def grow(self, limit: int) -> str | None:
        """Add at most ``limit`` repositories that have changed. Returns the root if that were all. After a rejoin, and after
        damage to the tree, it begins again from nothing."""
        ...

    async def subtrees(self, prefixes: Sequence[str], peer: str = "") -> Sequence[Subtree]:
        """Answers for a peer. Raises ``StorageError`` if the tree is damaged there."""
        ...

    async def compare(self, theirs: Sequence[Subtree], peer: str = "") -> Sequence[tuple[list[str], list[Difference]]]:
        """``HashTree.compare`` for each of a peer's answers."""
        ...

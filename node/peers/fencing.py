"""Fencing: whether this node may serve its repositories at all (R4): vote, answer reads, provide history, repair.

Membership decides. Every part that serves repositories asks here first, and is notified when the node is fenced or
unfenced. Until membership has decided, the answer is no.

In a cluster with lists, a node that has rejoined stays fenced for each repository until that one is restored (P6).
"""

import asyncio
from collections.abc import Collection
from typing import Protocol

from node.ports.errors import NotAMember
from node.protocol.ids import RepoId

RESTORE_WAIT_S = 5.0
"""How long a request waits for its repository to be restored."""
UNRESTORED = "this node has rejoined, and has not restored the repository yet; try again, or ask another node"


class Decider(Protocol):
    """``membership.Membership``."""

    @property
    def refusal(self) -> str:
        """Empty, or why this node answers nothing for any repository."""
        ...


class Fenced(Protocol):
    """A part of the node that acts for repositories by itself."""

    async def leave(self, reason: str) -> None:
        """End everything that acts for a repository; returns when it has ended."""
        ...

    def enter(self) -> None:
        """The node serves its repositories from now on, or again."""
        ...


class Backlog(Protocol):
    """``membership.Restorer``."""

    @property
    def left(self) -> Collection[RepoId]: ...

    def hasten(self, repository: RepoId) -> asyncio.Task[None] | None:
        """The attempt to restore it ahead of the others, unless too many are under way."""
        ...


class Fence:
    """The fence of one node."""

    def __init__(self) -> None:
        self.decider: Decider | None = None
        self.backlog: Backlog | None = None
        self.components: list[Fenced] = []
        """Notified in this order."""

    @property
    def refusal(self) -> str:
        """Empty, or why this node answers nothing for any repository."""
        return self.decider.refusal if self.decider else "this node is starting"

    def check(self) -> None:
        """Raises ``NotAMember``."""
        if refusal := self.refusal:
            raise NotAMember(refusal)

    @property
    def restoring(self) -> int:
        """How many repositories are not restored yet. Until none is, the journal does not name all files that are needed."""
        return len(self.backlog.left) if self.backlog else 0

    def unrestored(self, repository: RepoId) -> bool:
        return self.backlog is not None and repository in self.backlog.left

    def hasten(self, repository: RepoId) -> None:
        """Restore it next, if it is unrestored."""
        if self.backlog is not None:
            self.backlog.hasten(repository)

    async def restored(self, repository: RepoId) -> None:
        """Returns when this node may answer for the repository. Raises ``NotAMember``."""
        if self.backlog is not None and (attempt := self.backlog.hasten(repository)):
            await asyncio.wait([attempt], timeout=RESTORE_WAIT_S)
        if self.unrestored(repository):
            raise NotAMember(UNRESTORED)

    async def engage(self, reason: str) -> None:
        """Fence all components. Returns when they have ended."""
        for component in self.components:
            await component.leave(reason)

    def lift(self) -> None:
        for component in self.components:
            component.enter()

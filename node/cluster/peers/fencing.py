"""Fencing controls whether this node may serve repositories at all (R4), that is, vote, answer
reads, send history and repair.

The membership component makes the decision. Every component that serves repositories checks here
first, and is notified when the node is fenced or unfenced. Until membership has decided, the node
is fenced.

In a cluster with lists, a node that has rejoined stays fenced for each repository until that
repository is restored (P6).
"""

import asyncio
from collections.abc import Collection
from typing import Protocol

from node.common.ports.errors import NotAMember
from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import Reason

RESTORE_WAIT_S = 5.0
"""How long a request waits for its repository to be restored."""
UNRESTORED = Reason.UNRESTORED.sentence()


class Decider(Protocol):
    """Decides whether the node is fenced. ``membership.Membership`` implements it."""

    @property
    def refusal(self) -> str:
        """Why this node refuses all requests for repositories, or an empty string."""
        ...


class Fenced(Protocol):
    """A component whose background work on repositories must stop while the node is fenced."""

    async def leave(self, reason: str) -> None:
        """Stops all work on repositories, and returns when it has stopped."""
        ...

    def enter(self) -> None:
        """Called when the node starts or resumes serving its repositories."""
        ...


class Backlog(Protocol):
    """The repositories that are not restored yet. ``membership.Restorer`` implements it."""

    @property
    def left(self) -> Collection[RepoId]: ...

    @property
    def has_many_to_try(self) -> bool:
        """Whether several batches are left, and not every repository has had its first attempt."""
        ...

    def hasten(self, repository: RepoId) -> asyncio.Task[None] | None:
        """Restores the repository ahead of the others.
        Returns the task, or ``None`` if too many restores are running."""
        ...


class Fence:
    """The fence of one node."""

    def __init__(self) -> None:
        self._decider: Decider | None = None
        self._backlog: Backlog | None = None
        self._components: tuple[Fenced, ...] = ()

    def subscribe(self, decider: Decider, backlog: Backlog, *components: Fenced) -> None:
        """Connects the fence to the higher-level components.
        The ``components`` are notified in the given order."""
        self._decider = decider
        self._backlog = backlog
        self._components = components

    @property
    def refusal(self) -> str:
        """Why this node refuses all requests for repositories, or an empty string."""
        return self._decider.refusal if self._decider else "this node is starting"

    def check(self) -> None:
        """Raises ``NotAMember``."""
        if refusal := self.refusal:
            raise NotAMember(refusal)

    @property
    def restoring(self) -> int:
        """How many repositories are not restored yet.
        Until all are restored, the journal's list of files is incomplete."""
        return len(self._backlog.left) if self._backlog else 0

    @property
    def restores_in_bulk(self) -> bool:
        """Whether comparisons with peers should wait. They would find every unrestored repository,
        and have each restored by itself, which costs much more than a batch."""
        return self._backlog is not None and self._backlog.has_many_to_try

    def unrestored(self, repository: RepoId) -> bool:
        return self._backlog is not None and repository in self._backlog.left

    def hasten(self, repository: RepoId) -> None:
        """Restores this repository next, unless it is already restored."""
        if self._backlog is not None:
            self._backlog.hasten(repository)

    async def restored(self, repository: RepoId) -> None:
        """Waits until this node may answer requests for the repository. Raises ``NotAMember``."""
        attempt = None if self._backlog is None else self._backlog.hasten(repository)
        if attempt:
            await asyncio.wait([attempt], timeout=RESTORE_WAIT_S)
        if self.unrestored(repository):
            raise NotAMember(UNRESTORED)

    async def engage(self, reason: str) -> None:
        """Fences all components, and returns when they have stopped."""
        for component in self._components:
            await component.leave(reason)

    def lift(self) -> None:
        for component in self._components:
            component.enter()

"""Fencing: whether this node may serve its repositories at all (R4): vote, answer reads, provide history, repair.

Membership decides. Every part that serves repositories asks here first, and is notified when the node is fenced or
unfenced. Until membership has decided, the answer is no.
"""

from typing import Protocol

from node.ports.errors import NotAMember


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


class Fence:
    """The fence of one node."""

    def __init__(self) -> None:
        self.decider: Decider | None = None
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

    async def engage(self, reason: str) -> None:
        """Fence all components. Returns when they have ended."""
        for component in self.components:
            await component.leave(reason)

    def lift(self) -> None:
        for component in self.components:
            component.enter()

"""Recovering a repository that has lost a majority of its voters for good."""

from dataclasses import dataclass
from typing import Literal, Protocol

from node.ports.errors import NodeError
from node.protocol.ids import NodeId, RepoId
from node.protocol.names import RepositoryName


class RecoveryRefused(NodeError):
    """It is unnecessary, or cannot start from this node. The message says what to do."""


@dataclass(frozen=True, slots=True)
class RecoveryReport:
    """What a recovery keeps and gives up, and how far it has got."""

    state: Literal["planned", "copying", "done"]
    old_id: RepoId
    new_id: RepoId | None
    """``None``: nothing is left, and the name is only released."""
    version: int
    refs: int
    lost_voters: tuple[NodeId, ...]
    refs_in_doubt: tuple[str, ...]
    missing_files: int


class Recovery(Protocol):
    """``Service.recovery``."""

    async def recover(self, actor: str, name: RepositoryName, *, accept_loss: bool) -> RecoveryReport:
        """Takes the next steps from this node's copy; repeat it until it is done. Without ``accept_loss`` it only plans.

        Raises:
            RecoveryRefused, RepositoryAbsent, ReadUnavailable.
        """
        ...

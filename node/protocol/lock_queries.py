"""The query for the Git LFS locks that certain accounts hold in any repository of a node. It requires cluster level 4."""

from dataclasses import dataclass

from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import Lock

HOLDERS_MAX = LOCKS_PAGE_MAX = 200


@dataclass(frozen=True, slots=True)
class LockQuery:
    """Asks for the next ``LOCKS_PAGE_MAX`` locks whose repository ID and path sort after ``after``."""

    holders: tuple[str, ...]
    after: tuple[str, str] = ("", "")

    def __post_init__(self) -> None:
        if len(self.holders) > HOLDERS_MAX:
            raise ValueError(f"a query can name at most {HOLDERS_MAX} holders")


@dataclass(frozen=True, slots=True)
class LockPage:
    """The reply to ``LockQuery``, in order. It comes from the node's own copies, which may be behind."""

    locks: tuple[tuple[RepoId, Lock], ...]

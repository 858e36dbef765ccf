"""Defines the interface through which the API inspects and configures outposts."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from node.access.rules import Credential
from node.catalog.repositories import Outpost, Writes
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import Policy
from node.protocol.outpost_reports import OutpostReport


@dataclass(frozen=True, slots=True)
class OutpostState:
    """One outpost, as this node sees it."""

    repository: str
    """The name of its home."""
    outpost: Outpost
    report: OutpostReport | None
    """Its latest report, or ``None`` if none of its voters answers this node."""
    oldest_s: float
    """The age of the oldest push that has not reached home."""
    in_use: bool
    """Whether this node sends its clients there now."""
    failing_s: float = 0.0
    """For how long every attempt to reconcile it has failed."""


class Outposts(Protocol):
    """Manages outposts. An error means that nothing changed, except ``ReadUnavailable``, which means an unknown outcome."""

    async def configure(
        self, name: RepositoryName, region: str, *, by: Credential, writes: Writes | None, policy: Policy | None
    ) -> None:
        """Adds an outpost, or changes the given settings of one. The nodes fill it in the background."""
        ...

    async def remove(self, name: RepositoryName, region: str, *, by: Credential, accept_loss: bool) -> None:
        """Begins the removal, which the outpost finishes (H11). With ``accept_loss`` it is removed at once, and ``name`` may be
        the outpost's own ID, which also works if its home is in the trash."""
        ...

    def of(self, repository: RepoId) -> Sequence[OutpostState]:
        """Returns a repository's outposts from this node's list and its peers' heartbeats, without querying another node."""
        ...

    def page(self, after: str, limit: int) -> Sequence[OutpostState]:
        """Returns a page of the outposts of all repositories, ordered by outpost ID."""
        ...

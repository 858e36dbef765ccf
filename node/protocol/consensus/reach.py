"""One voter's current view of a repository's voters: how many votes a change needs, and which peers
are reachable.

The coordinator keeps it up to date, and ``clients.py`` reads the same object.
"""

from dataclasses import dataclass

from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet


@dataclass(slots=True)
class Reach:
    """A repository's voters and their reachability.
    Suspected peers are not waited for, but never lower the quorum (C8)."""

    me: NodeId
    voters: VoterSet
    quorum_rule: str = "majority"
    suspected: frozenset[NodeId] = frozenset()

    @property
    def quorum(self) -> int:
        """The number of yes votes that a change needs."""
        return self.voters.quorum(self.quorum_rule)

    @property
    def peers(self) -> list[NodeId]:
        """The other voters, without those that are suspected."""
        return [
            node for node in self.voters.nodes if node != self.me and node not in self.suspected
        ]

    @property
    def has_spare(self) -> bool:
        """Whether the reachable peers are a majority without this node."""
        return len(self.peers) >= self.voters.majority

    @property
    def alive(self) -> int:
        """The number of reachable voters, including this node."""
        return 1 + len(self.peers)

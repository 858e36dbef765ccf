"""How many votes are enough: the voter set, its majority, its blocking set, and the tally of votes
against a quorum.

A tally is WON once a quorum has voted yes, LOST once a quorum can no longer be reached, and PENDING
until then. Counting ``ceil(N/2) - 1`` peers would be wrong: with 4 or 6 nodes that is not a
majority, and two halves could both commit. ``node/protocol/STATES.md`` has the table for N = 1…7,
generated from this file.
"""

from collections.abc import Collection, Iterable
from enum import Enum
from functools import lru_cache

from node.protocol.model.ids import ROUNDS_PER_SET, Digest, NodeId, digest_of
from node.protocol.model.names import check_node_id
from node.protocol.unset import Struct, field


class QuorumRefused(ValueError):
    """The quorum is less than a majority, or more than the number of voters.
    The message explains which."""


class Verdict(Enum):
    """The result of a tally."""

    PENDING = "pending"
    """There is no quorum of yes votes yet, but one is still possible."""
    WON = "won"
    """A quorum voted yes."""
    LOST = "lost"
    """So many voters have voted no, or cannot answer, that a quorum of yes votes is impossible."""


class VoterSet(Struct, frozen=True, omit_defaults=True):
    """The voters of one repository. They are chosen at creation, and changed by handovers. A node
    that is down remains a voter.

    Invariant: the nodes are sorted and unique, and there is at least one.
    """

    nodes: tuple[NodeId, ...]
    number: int = 0
    """The number of handovers that led to this set."""
    nodes_version: int = field(name="listed", default=0)
    """The version of the node list from which these voters were chosen (P16)."""

    def __post_init__(self) -> None:
        if not self.nodes or list(self.nodes) != sorted(set(self.nodes)):
            raise ValueError(
                "a voter set must be sorted and non-empty, and must have no duplicates"
            )
        for node in self.nodes:
            check_node_id(node)
        if self.number < 0 or self.nodes_version < 0:
            raise ValueError("a voter set's number and node list version must not be negative")

    @classmethod
    def of(cls, nodes: Iterable[NodeId]) -> VoterSet:
        return cls(tuple(sorted(set(nodes))))

    def successor(self, nodes: Iterable[NodeId], nodes_version: int) -> VoterSet:
        """Return the voter set that follows this one after a handover to ``nodes``."""
        return VoterSet(tuple(sorted(set(nodes))), self.number + 1, nodes_version)

    def may_follow(self, earlier: VoterSet) -> bool:
        """Whether this voter set can come after ``earlier`` in one repository's history (P12)."""
        return self == earlier or self.number > earlier.number

    @property
    def first_round(self) -> int:
        """All claims for this voter set use a round higher than this one (P11)."""
        return self.number * ROUNDS_PER_SET

    def others(self, me: NodeId) -> tuple[NodeId, ...]:
        return _others(self.nodes, me)

    @property
    def digest(self) -> Digest:
        return _digest(self)

    @property
    def majority(self) -> int:
        return majority(len(self.nodes))

    @property
    def blocking(self) -> int:
        return blocking(len(self.nodes))

    def quorum(self, rule: str = "majority") -> int:
        """Return how many yes votes a change needs. ``rule`` is ``majority``, ``all`` or a number.

        The setting is validated against the cluster size, but a repository may have a different
        number of voters. A number is therefore clamped: it is at least a majority of the
        repository's voters, and at most all of them.
        """
        if rule.isdecimal():
            return min(max(int(rule), self.majority), len(self.nodes))
        return quorum(len(self.nodes), rule)


@lru_cache(maxsize=4096)
def _digest(voters: VoterSet) -> Digest:
    """Return the set's digest. It is cached, because every message carries it."""
    if voters == VoterSet(voters.nodes):
        return digest_of("gitquorum-voters-v1", *voters.nodes)
    return digest_of(
        "gitquorum-voters-v2", f"{voters.number} {voters.nodes_version}", *voters.nodes
    )


@lru_cache(maxsize=256)
def _others(nodes: tuple[NodeId, ...], me: NodeId) -> tuple[NodeId, ...]:
    return tuple(node for node in nodes if node != me)


def majority(voters: int) -> int:
    """Return the size of a majority. Any two majorities overlap."""
    return voters // 2 + 1


def blocking(voters: int) -> int:
    """Return the size of a blocking set.
    It overlaps every majority, so it can prevent any other decision."""
    return voters - majority(voters) + 1


def quorum(voters: int, rule: str) -> int:
    """Raises ``QuorumRefused`` if the rule asks for less than a majority, or for more votes than
    there are voters."""
    least = majority(voters)
    if rule == "majority":
        return least
    if rule == "all":
        return voters
    if not rule.isdecimal():
        raise QuorumRefused(f"quorum {rule!r} is not 'majority', 'all' or a number")
    wanted = int(rule)
    if wanted < least:
        raise QuorumRefused(
            f"a quorum of {wanted} of {voters} is not a majority: two halves could both commit; "
            f"use at least {least}"
        )
    if wanted > voters:
        raise QuorumRefused(f"a quorum of {wanted} can never be reached by {voters} voters")
    return wanted


def tally(
    voters: VoterSet,
    needed: int,
    yes: Collection[NodeId],
    no: Collection[NodeId] = (),
    unreachable: Collection[NodeId] = (),
) -> Verdict:
    """Count votes. The tally does not wait for ``unreachable`` voters, but they never lower
    ``needed``.

    A voter outside the set does not count. A yes counts even if the voter is also in ``no`` or
    ``unreachable``.
    """
    members = set(voters.nodes)
    ayes = members.intersection(yes)
    if len(ayes) >= needed:
        return Verdict.WON
    open_votes = members - ayes - set(no) - set(unreachable)
    return Verdict.PENDING if len(ayes) + len(open_votes) >= needed else Verdict.LOST

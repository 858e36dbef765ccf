"""Chooses the nodes that should vote on a repository, by weighted rendezvous hashing across zones.

The result is only a target. A repository's history determines who votes on it, so nodes that
disagree here cannot lose data.
"""

from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from hashlib import sha256
from math import log
from typing import NamedTuple

from node.protocol.model.ids import NodeId

REMEMBERED_MAX = 8192


class Candidate(NamedTuple):
    """A node on which repositories may be placed."""

    node: NodeId
    zone: str = ""
    weight: float = 1.0


def place(key: str, candidates: Iterable[Candidate], count: int) -> tuple[NodeId, ...]:
    """Returns up to ``count`` nodes, best first.
    Each step picks the top-scoring node from the least-used zones."""
    return _place(key, tuple(candidates), count)


@lru_cache(REMEMBERED_MAX)
def _place(key: str, candidates: tuple[Candidate, ...], count: int) -> tuple[NodeId, ...]:
    ranked = sorted(candidates, key=lambda each: (-_score(key, each), each.node))
    zones: Counter[str] = Counter()
    chosen: list[NodeId] = []
    while ranked and len(chosen) < count:
        best = min(ranked, key=lambda each: zones[each.zone])
        ranked.remove(best)
        zones[best.zone] += 1
        chosen.append(best.node)
    return tuple(chosen)


def _score(key: str, candidate: Candidate) -> float:
    """Return the candidate's rendezvous score.
    Changing this function would move most repositories of every cluster."""
    drawn = int.from_bytes(sha256(f"{key}\n{candidate.node}".encode()).digest()[:6])
    return -candidate.weight / log((drawn + 0.5) / 2**48)

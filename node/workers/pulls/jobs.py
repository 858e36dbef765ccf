"""The job with which a node asks a worker about a pull request's commits."""

from typing import ClassVar, Literal

from node.pulls.commits import Comparison, Diff, Landing, Moved, Order, Place
from node.pulls.records import Anchor
from node.workers.jobs import LIMITS, Job, Result


class PullResult(Result):
    """Each operation sets one field, or else ``refusal``."""

    comparison: Comparison | None = None
    fork: str = ""
    landing: Landing | None = None
    anchors: tuple[Anchor, ...] = ()
    moved: tuple[Moved | None, ...] = ()
    refusal: str = ""


class PullJob(Job[PullResult], frozen=True, kw_only=True):
    """``oid`` is the head. For ``anchor``, ``base`` is the merge base."""

    result_type: ClassVar = PullResult
    operation: Literal["compare", "fork", "merge", "anchor", "follow"]
    base: str
    diffs: tuple[Diff, ...] = ()
    order: Order | None = None
    """Without an order, ``merge`` only assesses."""
    places: tuple[Place, ...] = ()
    anchors: tuple[Anchor, ...] = ()

    def too_large(self) -> PullResult:
        refusal = f"the change is too large for the server, whose limits are {LIMITS}"
        return PullResult(refusal=refusal, cache_s=0)

"""The job with which a worker reads the index."""

from typing import ClassVar

from node.protocol.search_queries import (
    CandidateQuery,
    Candidates,
    IndexedCopies,
    IndexedQuery,
    Matches,
    MatchQuery,
)
from node.service.workers.jobs import Job, Result


class IndexResult(Result, kw_only=True):
    """Has the reply to the job's query, or a reason why there is none."""

    cache_s: float = 0.0
    candidates: Candidates | None = None
    copies: IndexedCopies | None = None
    matches: Matches | None = None
    damage: str = ""
    problem: str = ""


class IndexJob(Job[IndexResult], frozen=True):
    """Has one query. ``folder`` is that of the index, and ``rev`` is its identity."""

    result_type: ClassVar[type[Result]] = IndexResult
    candidates: CandidateQuery | None = None
    copies: IndexedQuery | None = None
    matches: MatchQuery | None = None

    def too_large(self) -> IndexResult:
        return IndexResult(problem="the query needs too much time or memory; simplify it")

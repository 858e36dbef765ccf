"""Finds the reviewed merges that have made a commit, so that a protected branch can begin there."""

from collections.abc import Collection

from node.access.protect import ReviewedMerge
from node.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.protocol.model.ids import Oid, RepoId
from node.protocol.model.names import RepositoryName
from node.service.pulls.store import CLOSED_REFS, PullStore
from node.service.read.reads import Consistency, Reads

MERGES_MAX = 256
"""How many merges are examined for one push. A commit that was fast-forwarded through several
branches is the result of several."""


class ReviewedMerges:
    """Implements ``MergeCheck`` for this node's writes."""

    def __init__(self, reads: Reads, store: PullStore) -> None:
        self._reads = reads
        self._store = store

    async def merges_to(
        self, home: RepoId, commits: Collection[Oid]
    ) -> list[tuple[Oid, ReviewedMerge]]:
        try:
            register = await self._reads.read(RepositoryName.parse(home), Consistency.LINEARIZABLE)
            closed = await self._store.entries(register, CLOSED_REFS)
            entries = [entry for entry in closed if entry.summary.commit in commits]
            stored = await self._store.load(register, entries[:MERGES_MAX])
        except RepositoryAbsent:
            raise
        except NodeError as error:
            raise ReadUnavailable(
                f"cannot read the merged pull requests ({error}): nothing was written, try again"
            ) from error

        merges = []
        for pull in (each.pull for each in stored):
            evidence = pull.evidence
            if evidence and evidence.approvals_required is not None and not evidence.exempt:
                merge = ReviewedMerge(pull.base_ref, len(evidence.approvers))
                merges.append((evidence.commit, merge))
        return merges

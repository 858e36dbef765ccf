"""Finds the reviewed merges that have brought a commit into their base, so that a protected branch
can begin there."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager

from node.common.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.common.ports.objects import Quarantine
from node.protocol.model.ids import Oid, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.protection.protect import ReviewedMerge
from node.service.pulls.store import CLOSED_REFS, Entry, PullStore
from node.service.read.reads import Consistency, Reads

BASES_MAX = 256
"""How many branches' merges are examined for one commit."""


class ReviewedMerges:
    """Implements ``MergeCheck`` for this node's writes."""

    def __init__(self, reads: Reads, store: PullStore) -> None:
        self._reads = reads
        self._store = store

    async def merges_of(
        self, home: RepoId, commits: Collection[Oid], quarantine: Quarantine
    ) -> dict[Oid, list[ReviewedMerge]]:
        with _reading():
            register = await self._reads.read(RepositoryName.parse(home), Consistency.LINEARIZABLE)
            closed = await self._store.entries(register, CLOSED_REFS)
        by_result = defaultdict[Oid, list[Entry]](list)
        for entry in closed:
            if entry.summary.commit:
                by_result[entry.summary.commit].append(entry)
        if not by_result:
            return {}
        return {each: await self._of(each, register, by_result, quarantine) for each in commits}

    async def _of(
        self,
        commit: Oid,
        register: Register,
        by_result: Mapping[Oid, Sequence[Entry]],
        quarantine: Quarantine,
    ) -> list[ReviewedMerge]:
        """Only the first merge whose result has the commit can have brought it into a base.
        It has done so unless the base had the commit before."""
        first: dict[str, Entry] = {}
        for result in await quarantine.containing(commit, by_result):
            for entry in by_result[result]:
                first.setdefault(entry.summary.base, entry)
        with _reading():
            stored = await self._store.load(register, list(first.values())[:BASES_MAX])
        if not stored:
            return []

        pulls = [each.pull for each in stored]
        # The results are asked for again, so that no merge qualifies if git fails.
        ends = {pull.base_oid for pull in pulls}
        ends |= {pull.evidence.commit for pull in pulls if pull.evidence}
        having = await quarantine.containing(commit, ends)
        merges = []
        for pull in pulls:
            evidence = pull.evidence
            if not evidence or evidence.approvals_required is None or evidence.exempt:
                continue
            if evidence.commit in having and pull.base_oid not in having:
                approvals = len(evidence.approvers)
                merges.append(ReviewedMerge(pull.base_ref, evidence.commit, approvals))
        return merges


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except RepositoryAbsent:
        raise
    except NodeError as error:
        raise ReadUnavailable(
            f"cannot read the merged pull requests ({error}): nothing was written, try again"
        ) from error

"""Builds the hidden refs that thousands of pull requests would leave, for ``bench.pulls``.
Sending each request to a node would take half an hour."""

import os
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

import msgspec

from node.protocol.model.ids import Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.records.pulls.edits import Edited
from node.records.pulls.kept import named_commits
from node.records.pulls.records import Comment, Counter, Evidence, Pull, Review, Size, Summary
from node.service.metadata.commits import MetadataCommit, PackBuilder
from node.service.pulls.store import COUNTER_REF, closed_ref, open_ref

AUTHOR = "bench"
REVIEWER = "carol"
READER = "rita"


def seeds(
    base: str,
    branches: Mapping[str, str],
    squashed: Sequence[str],
    discuss: Callable[[Edited], None] = lambda edited: None,
) -> tuple[bytes, Mapping[RefName, MetadataCommit]]:
    """Returns a pack and its refs. The first requests are approved and merged, and keep the
    ``squashed`` commits. Each of the ``branches`` then has an open one, which ``discuss`` edits."""
    now_ms = time.time_ns() // 10**6
    builder = PackBuilder(ObjectFormat.SHA1, now_ms)

    def commit(value: object, parents: Sequence[MetadataCommit] = ()) -> MetadataCommit:
        return builder.commit(msgspec.json.encode(value) + b"\n", parents)

    heads = [(f"feature/done-{number}", head) for number, head in enumerate(squashed)]
    heads += branches.items()
    summaries = defaultdict[RefName, list[Summary]](list)
    records = defaultdict[RefName, list[MetadataCommit]](list)
    for number, (branch, head) in enumerate(heads, start=1):
        at_ms = now_ms - 1000 * (len(heads) - number)
        edited = Edited(_opened(number, branch, Oid(head), Oid(base), at_ms))
        if number <= len(squashed):
            _merge(edited)
        else:
            discuss(edited)
        ref = open_ref(number) if edited.pull.is_open else closed_ref(number)
        summaries[ref].append(Summary.of(edited.pull))
        kept = [MetadataCommit(oid, b"", ()) for oid in sorted(named_commits(edited.pull))]
        records[ref].append(commit(edited.pull, [*map(commit, edited.comments), *kept]))

    tips = {ref: commit(summaries[ref], records[ref]) for ref in records}
    tips[COUNTER_REF] = commit(Counter(last=len(heads), revision=len(heads)))
    return builder.finish(tips.values())[1].pack, tips


def _opened(number: int, branch: str, head: Oid, base: Oid, at_ms: int) -> Pull:
    return Pull(
        number=number,
        author=AUTHOR,
        title=f"Add {branch}",
        head=branch,
        base="main",
        head_oid=head,
        base_oid=base,
        created_ms=at_ms,
        updated_ms=at_ms,
        body=os.urandom(150).hex(),
        pushers=(AUTHOR,),
        pushed_oid=head,
    )


def _merge(edited: Edited) -> None:
    pull = edited.pull
    at_ms = pull.created_ms
    review = Review(
        edited.new_id(), REVIEWER, "approved", pull.base, pull.head_oid, pull.base_oid, at_ms
    )
    edited.add_review(review)
    edited.put(Comment(review.id, REVIEWER, "Read it.", at_ms, at_ms, "review"))
    evidence = Evidence(AUTHOR, "squash", pull.base_oid, (REVIEWER,), approvals_required=1)
    edited.change(state="merged", closed_ms=at_ms, size=Size(1, 2, 0, 2), evidence=evidence)

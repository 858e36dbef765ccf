"""Finds the commits that have a given commit in their history."""

from node.protocol.model.ids import Oid
from node.service.workers.git import Git
from node.service.workers.pulls.jobs import PullJob, PullResult

NEAREST_MAX = 10_000
LISTING_BYTES_MAX = 64 * 1024**2


def descendants(git: Git, job: PullJob) -> PullResult:
    words = ("rev-list", "--ancestry-path", "--date-order", "--reverse", f"^{job.oid}", *job.tips)
    found = git.output(*words, bytes_max=LISTING_BYTES_MAX).decode().split()
    tips = set(job.tips)
    later_tips = [oid for oid in found[NEAREST_MAX:] if oid in tips]
    return PullResult(descendants=tuple(map(Oid, [*found[:NEAREST_MAX], *later_tips])))

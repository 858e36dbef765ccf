"""Tells the force-pushes to a pull request's branch from the pushes that only add commits."""

from node.service.workers.git import Git, Unreadable
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.lookup import types_of
from node.service.workers.pulls.jobs import PullJob, PullResult

RESERVE_S = 1.0
"""No further push is examined once less time than this is left."""


def forced(git: Git, job: PullJob) -> PullResult:
    present = types_of(git, {tip for push in job.pushes for tip in push})

    def is_forced(old: str, new: str) -> bool | None:
        if new not in present or git.budget.work_left_s < RESERVE_S:
            return None
        if old not in present:  # garbage collection would have kept an ancestor
            return True
        try:
            return bool(git.output("rev-list", "-n1", old, f"^{new}"))
        except Unreadable:  # a collection has removed only a part of the history so far
            return None

    result = PullResult(forced=tuple(is_forced(*push) for push in job.pushes))
    if None in result.forced:
        result.cache_s = PARTIAL_CACHE_S
    return result

"""Runs one ``PullJob`` in a worker."""

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Comparison
from node.service.workers.comparison import merge_bases
from node.service.workers.git import Absent, Git, Unreadable
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.checkout import Changes, changes_between
from node.service.workers.objects.lookup import types_of, valid
from node.service.workers.objects.operations import MESSAGE_LENGTH_MAX
from node.service.workers.pulls import (
    changes,
    lines,
    merges,
    owners,
    picks,
    pushes,
    suggestions,
    templates,
)
from node.service.workers.pulls.descendants import descendants
from node.service.workers.pulls.jobs import PullJob, PullResult


def run(git: Git, job: PullJob) -> PullResult:
    try:
        return _answer(git, job)
    except (Refused, Absent) as refused:
        reason = valid(str(refused)[:MESSAGE_LENGTH_MAX]).removesuffix(".")
        return PullResult(refusal=reason, cache_s=0)
    except Unreadable:
        # A pull request may have lost its commits, so a missing one is no sign of damage.
        types = types_of(git, [job.base, job.oid])
        for oid in (job.oid, job.base):
            if oid and types.get(oid) != "commit":
                return PullResult(refusal=f"there is no commit {oid} here", cache_s=0)
        raise


def _answer(git: Git, job: PullJob) -> PullResult:
    if job.operation == "anchor":
        return PullResult(anchors=lines.anchors(git, job.base, job.oid, job.places))
    if job.operation == "show":
        return changes.show(git, job)
    if job.operation == "unchanged":
        return changes.unchanged(git, job)
    if job.operation == "steps":
        return changes.steps(git, job)
    if job.operation == "message":
        return changes.message(git, job)
    if job.operation == "forced":
        return pushes.forced(git, job)
    if job.operation == "descendants":
        return descendants(git, job)
    if job.operation == "suggestions":
        return suggestions.shown(git, job.suggestions)
    if job.operation == "quote":
        assert job.quoted is not None
        return PullResult(quoted=suggestions.quoted(git, job.quoted))
    if job.operation == "templates":
        return PullResult(templates=templates.of(git, job.oid))
    if job.operation == "pick":
        return PullResult(picked=picks.pick(git, job), cache_s=0)
    if job.operation == "outline":
        return PullResult(outline=owners.outline(git, job.oid, job.base))
    if job.operation == "owners":
        return PullResult(ownership=owners.of_change(git, job, lambda: _diff(git, job)))

    forks = tuple(map(Oid, merge_bases(git, job.base, job.oid)))
    fork = forks[0] if forks else ""
    match job.operation:
        case "fork":
            # A client has named this object, and git would take an annotated tag for its commit.
            if types_of(git, [job.oid]).get(job.oid) != "commit":
                raise Refused(f"there is no commit {job.oid} here")
            return PullResult(fork=fork)
        case "compare":
            return PullResult(comparison=Comparison(forks, merges.size_of(git, job.oid, forks)))
        case "follow":
            return PullResult(moved=lines.followed(git, fork, job.oid, job.anchors))
        case "apply":
            assert job.options is not None
            applied = suggestions.commit(git, fork, job.oid, job.chosen, job.options)
            return PullResult(applied=applied, cache_s=0)
        case "merge":
            landing = merges.merge(git, job, forks)
            result = PullResult(landing=landing)
            # New commits have a date, and a missing commit may be pushed again.
            if job.options or landing.assessment.gone:
                result.cache_s = 0
            return result


def _diff(git: Git, job: PullJob) -> Changes:
    forks = merge_bases(git, job.base, job.oid)
    return changes_between(git, forks[0], job.oid) if forks else []

"""Restricts a guest's jobs to the published objects (``node/service/read/published.py``).

A job gets the same answer for any other object as for one that the repository lacks. The check
comes before the cache of results, which guests and members share.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, cast

from msgspec.structs import replace

from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.records.pulls.suggestions import Suggestion
from node.service.read.published import PublishedObjects
from node.service.workers.editing.jobs import GONE, EditJob, EditResult
from node.service.workers.html.job import PageJob
from node.service.workers.jobs import Job, Result
from node.service.workers.objects.calls import Call
from node.service.workers.pulls.jobs import PullJob, PullResult

Run = Callable[[Job[Any]], Awaitable[Any]]


async def run_restricted[R: Result](
    published: PublishedObjects, register: Register, by: Credential, job: Job[R], run: Run
) -> R:
    """Calls ``run`` with the job, but without the IDs that this client may not read."""
    withheld = partial(published.withheld, register, by)
    if isinstance(job, PullJob):
        return cast(R, await _run_for_pull(withheld, job, run))
    if isinstance(job, EditJob) and await withheld({job.oid, job.base_oid} - {""}):
        return cast(R, EditResult(refusal=GONE))
    fields = {"oid": job.oid}
    if isinstance(job, PageJob | Call):
        fields["base_oid"] = job.base_oid
    oids = await withheld(set(fields.values()) - {""})
    emptied = {name: "" for name, oid in fields.items() if oid in oids}
    return cast(R, await run(replace(job, **emptied)))


async def _run_for_pull(
    withheld: Callable[[set[str]], Awaitable[set[str]]], job: PullJob, run: Run
) -> Any:
    """The other operations take their commits from the record, and must judge alike for all."""
    if job.operation in (
        "show",
        "unchanged",
        "steps",
        "message",
        "anchor",
        "fork",
        "outline",
        "quote",
        "pick",
    ):
        # The base of ``fork`` is the target branch, of which the result reveals nothing.
        named = {job.oid} if job.operation == "fork" else {job.oid, job.base}
        absent = await withheld(named - {""})
        if absent:
            return PullResult(refusal=f"there is no commit {min(absent)} here")
    if hidden := await withheld({each.lines.commit for each in job.suggestions}):
        job = replace(job, suggestions=tuple(_without(hidden, each) for each in job.suggestions))
    if job.since and await withheld({job.since.fork, job.since.head} - {""}):
        job = replace(job, since=replace(job.since, fork=""))
    return await run(job)


def _without(commits: set[str], suggestion: Suggestion) -> Suggestion:
    if suggestion.lines.commit not in commits:
        return suggestion
    return replace(suggestion, lines=replace(suggestion.lines, commit=""))

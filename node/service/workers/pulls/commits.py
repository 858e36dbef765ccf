"""Implements ``node.records.pulls.commits.Commits`` with a node's workers."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.records.pulls.commits import (
    Assessment,
    CommitOptions,
    Comparison,
    Diff,
    Landing,
    Moved,
    Place,
)
from node.records.pulls.owners.ownership import Outline, Ownership
from node.records.pulls.records import Anchor
from node.records.pulls.suggestions import Applied, Chosen
from node.service.read.contents import RepositoryContents
from node.service.read.published import PublishedObjects
from node.service.workers.pool import Workers
from node.service.workers.pulls.jobs import PullJob, PullResult
from node.service.workers.repository_jobs import RepositoryJobs

Run = Callable[[Register, Callable[..., PullJob]], Awaitable[PullResult]]
"""Runs a job, as ``RepositoryJobs.run`` does."""


def commits_for_writes(
    workers: Workers,
    contents: RepositoryContents,
    published: PublishedObjects,
    by: Credential,
    client: str,
) -> WorkerCommits:
    """With its workers, this is ``Adapters.commits``."""
    return WorkerCommits(RepositoryJobs(workers, contents, published, by, client).run)


class WorkerCommits:
    def __init__(self, run: Run) -> None:
        self._run_job = run

    async def compare(self, register: Register, base: Oid, head: Oid) -> Comparison:
        result = await self._run(register, "compare", base, head)
        assert result.comparison is not None
        return result.comparison

    async def fork(self, register: Register, base: Oid, head: Oid) -> str:
        return (await self._run(register, "fork", base, head)).fork

    async def assess(
        self, register: Register, base: Oid, head: Oid, diffs: Sequence[Diff]
    ) -> Assessment:
        return (await self.land(register, base, head, diffs, None)).assessment

    async def land(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        diffs: Sequence[Diff],
        options: CommitOptions | None,
    ) -> Landing:
        result = await self._run(
            register,
            "merge",
            base,
            head,
            diffs=tuple(diffs),
            options=options,
            default_tip=_default_tip(register),
        )
        assert result.landing is not None
        return result.landing

    async def apply(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        chosen: Sequence[Chosen],
        options: CommitOptions,
    ) -> Applied:
        result = await self._run(
            register, "apply", base, head, chosen=tuple(chosen), options=options
        )
        assert result.applied is not None
        return result.applied

    async def owners(self, register: Register, base: Oid, head: Oid) -> Ownership:
        result = await self._run(register, "owners", base, head, default_tip=_default_tip(register))
        return result.ownership

    async def outline(self, register: Register, commit: Oid, since: str = "") -> Outline:
        """Describes the commit's ``CODEOWNERS``, unless the commit ``since`` has the same. The
        caller checks that the client may read it."""
        return (await self._run(register, "outline", since, commit)).outline

    async def anchor(
        self, register: Register, diff: Diff, places: Sequence[Place]
    ) -> Sequence[Anchor]:
        result = await self._run(register, "anchor", diff.fork, diff.head, places=tuple(places))
        return result.anchors

    async def follow(
        self, register: Register, base: Oid, head: Oid, anchors: Sequence[Anchor]
    ) -> Sequence[Moved | None]:
        return (await self._run(register, "follow", base, head, anchors=tuple(anchors))).moved

    async def descendants(
        self, register: Register, commit: Oid, tips: Sequence[Oid]
    ) -> Sequence[Oid]:
        result = await self._run(register, "descendants", "", commit, tips=tuple(tips))
        return result.descendants

    async def _run(
        self, register: Register, operation: Any, base: str, head: str, **more: Any
    ) -> PullResult:
        job_of = partial(PullJob, rev=head, oid=head, operation=operation, base=base, **more)
        result = await self._run_job(register, job_of)
        if result.refusal:
            raise EditRefused(result.refusal)
        return result


def _default_tip(register: Register) -> str:
    default = register.refs.get(register.head)
    return default.oid if default else ""

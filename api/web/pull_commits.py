"""Implements ``node.pulls.commits.Commits`` with the workers of the request that asks."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from api.web.contents import run_job
from api.web.page_request import PageRequest
from api.web.revisions import Rev
from node.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.pulls.commits import Assessment, CommitOptions, Comparison, Diff, Landing, Moved, Place
from node.pulls.records import Anchor
from node.workers.pulls.jobs import PullJob, PullResult


class WorkerCommits:
    def __init__(self, req: PageRequest) -> None:
        self._req = req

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
        result = await self._run(register, "merge", base, head, diffs=tuple(diffs), options=options)
        assert result.landing is not None
        return result.landing

    async def anchor(
        self, register: Register, diff: Diff, places: Sequence[Place]
    ) -> Sequence[Anchor]:
        result = await self._run(register, "anchor", diff.fork, diff.head, places=tuple(places))
        return result.anchors

    async def follow(
        self, register: Register, base: Oid, head: Oid, anchors: Sequence[Anchor]
    ) -> Sequence[Moved | None]:
        return (await self._run(register, "follow", base, head, anchors=tuple(anchors))).moved

    async def _run(
        self, register: Register, operation: Any, base: str, head: str, **more: Any
    ) -> PullResult:
        job_of = partial(PullJob, operation=operation, base=base, **more)
        result = await run_job(replace(self._req, found=register), job_of, Rev(head, head), "")
        if result.refusal:
            raise EditRefused(result.refusal)
        return result

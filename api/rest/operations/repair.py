"""``/scrub`` and ``/repair`` check and repair this node's data. ``gitquorum verify`` and
``gitquorum repair`` call them.

These routes are not part of the public API or its OpenAPI document. Only a cluster admin may use
them. The repository in the URL is looked up by its current name first, and then by ID. With
``?id``, it is looked up only by ID.
"""

from fastapi import Response

from api.authorization import CLUSTER_ADMIN
from api.rest.answers import plain_answer
from api.rest.parameters import Name
from api.rest.router import Routes, route
from node.cluster.repair.repairer import RepairReport
from node.cluster.repair.scrub import Scrub
from node.common.answers.recovery import Damage, Repaired, ScrubBegun, ScrubProgress

_OF_REPOSITORY = CLUSTER_ADMIN._replace(takes_name_or_id=True)


class RepairRoutes(Routes):
    def __init__(self, integrity: Scrub) -> None:
        self._integrity = integrity

    @route("GET", "/scrub", CLUSTER_ADMIN, query=("id",))
    async def state(self) -> Response:
        """Returns the scrub's progress and results."""
        state = self._integrity.state()
        shown = ScrubProgress(
            run=state.run,
            running=state.running,
            repository=state.repository,
            repositories=state.repositories,
            bytes_read=state.bytes_read,
            skipped=state.skipped,
            begun_at_ms=state.begun_at_ms,
            ended_at_ms=state.ended_at_ms,
            found=state.found,
            repaired=state.repaired,
            reports=[_repaired(report) for report in state.reports],
            interrupted=state.interrupted,
            interruption=state.interruption,
        )
        return plain_answer(shown)

    @route("POST", "/scrub", CLUSTER_ADMIN, query=("id",))
    async def begin_all(self) -> Response:
        """Starts a check of all repositories. Answers 202 with the number of the run."""
        return plain_answer(ScrubBegun(run=self._integrity.begin(None)), 202)

    @route("POST", "/scrub/{owner}/{repo}", _OF_REPOSITORY, query=("id",))
    async def begin_one(self, name: Name) -> Response:
        """Starts a check of one repository."""
        return plain_answer(ScrubBegun(run=self._integrity.begin(name.key)), 202)

    @route("GET", "/repair/{owner}/{repo}", _OF_REPOSITORY, query=("id",))
    async def examine(self, name: Name) -> Response:
        """Reports the repository's damage on this node without changing anything."""
        plan = await self._integrity.examine(name.key)
        return plain_answer(Damage(repo_id=str(name), found=list(plan.found), would=plan.would))

    @route("POST", "/repair/{owner}/{repo}", _OF_REPOSITORY, query=("id",))
    async def repair(self, name: Name) -> Response:
        """Checks the repository and repairs any damage.
        Responds only when finished, which may take a long time."""
        return plain_answer(_repaired(await self._integrity.repair(name.key)))


def _repaired(report: RepairReport) -> Repaired:
    return Repaired(
        repository=report.repository,
        found=list(report.found),
        actions=list(report.actions),
        problem=report.problem,
        found_at_ms=report.found_at_ms,
        ended_at_ms=report.ended_at_ms,
    )

"""``/-/lost-archives``, used by ``gitquorum access lost``.
It is not public, so the OpenAPI document omits it."""

from collections.abc import Iterable

from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, OPERATOR, by
from api.rest.answers import answer
from api.rest.router import ServiceRoutes, route
from node.common.answers.lost_archives import LostArchive, LostArchives
from node.protocol.model.ids import Digest
from node.service.archives.repair import Loss


class LostArchiveRoutes(ServiceRoutes):
    @route("GET", "/-/lost-archives", CLUSTER_ADMIN)
    async def show(self) -> Response:
        return _answer(await self._service.archive_repair.losses())

    @route("DELETE", "/-/lost-archives/{sha256}", OPERATOR)
    async def accept(self, request: Request, sha256: str) -> Response:
        """Answers with the accepted loss, or with none if there was nothing to accept."""
        loss = await self._service.archive_repair.accept(Digest(sha256), by=by(request))
        return _answer([loss] if loss else [])


def _answer(losses: Iterable[Loss]) -> Response:
    archives = [
        LostArchive(
            sha256=each.sha256,
            first_version=each.versions.start,
            last_version=max(each.versions.stop - 1, 0),
            records=each.records,
            records_lost=each.records_lost,
            former=each.is_former,
        )
        for each in losses
    ]
    return answer(LostArchives(archives=archives))

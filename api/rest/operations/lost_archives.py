"""``/-/lost-archives``, used by ``gitquorum access lost``.
It is not public, so the OpenAPI document omits it."""

from collections.abc import Iterable

from fastapi import APIRouter, Depends, Request, Response

from api.authorization import by
from api.rest.answers import answer
from api.rest.parameters import only
from node.common.answers.lost_archives import LostArchive, LostArchives
from node.protocol.model.ids import Digest
from node.service.archives.repair import Loss
from node.service.facade import Service


class LostArchiveRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = APIRouter(include_in_schema=False, dependencies=[Depends(only())])
        self.router.add_api_route("/-/lost-archives", self.show, methods=["GET"])
        self.router.add_api_route("/-/lost-archives/{sha256}", self.accept, methods=["DELETE"])

    async def show(self) -> Response:
        return _answer(await self._service.archive_repair.losses())

    async def accept(self, request: Request, sha256: str) -> Response:
        """Answers with the accepted loss, or with none if there was nothing to accept."""
        loss = await self._service.archive_repair.accept(Digest(sha256), by=by(request))
        return _answer([loss] if loss else [])


def _answer(losses: Iterable[Loss]) -> Response:
    archives = [
        LostArchive(
            sha256=each.sha256,
            first_version=each.versions[0],
            last_version=each.versions[-1],
            records=each.records,
            records_lost=each.records_lost,
        )
        for each in losses
    ]
    return answer(LostArchives(archives=archives))

"""``/-/incomplete``, used by ``gitquorum doctor``.
It is not public, so the OpenAPI document omits it."""

from fastapi import Response

from api.authorization import CLUSTER_ADMIN
from api.rest.answers import answer
from api.rest.router import ServiceRoutes, route
from node.common.answers.repositories import IncompletePage


class IncompleteRoutes(ServiceRoutes):
    @route("GET", "/-/incomplete", CLUSTER_ADMIN)
    async def index(self, cursor: str = "") -> Response:
        """Lists the half restored and half imported repositories of which this node has a copy."""
        names, following = await self._service.directory.incomplete(cursor)
        return answer(IncompletePage(repositories=names, next=following))

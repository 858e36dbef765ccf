"""``/-/links``, used by ``gitquorum doctor``.
It is not public, so the OpenAPI document omits it."""

from fastapi import Response

from api.authorization import CLUSTER_ADMIN
from api.rest.answers import answer
from api.rest.router import ServiceRoutes, route
from node.common.answers.links import Links
from node.protocol.model.ids import NodeId


class LinkRoutes(ServiceRoutes):
    @route("GET", "/-/links", CLUSTER_ADMIN)
    async def links(self) -> Response:
        """Tests the links from this node to all its peers."""
        return answer(Links(links=await self._service.links.links()))

    @route("GET", "/-/links/{node}/rates", CLUSTER_ADMIN)
    async def rates(self, node: str) -> Response:
        """Measures the rates to and from one peer. Nothing is measured for an unknown name."""
        return answer(await self._service.links.rates(NodeId(node)))

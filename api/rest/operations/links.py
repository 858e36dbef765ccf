"""``/-/links``, used by ``gitquorum doctor``.
It is not public, so the OpenAPI document omits it."""

from fastapi import APIRouter, Depends, Response

from api.rest.answers import answer
from api.rest.parameters import only
from node.common.answers.links import Links
from node.protocol.model.ids import NodeId
from node.service.facade import Service


class LinkRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = APIRouter(include_in_schema=False, dependencies=[Depends(only())])
        self.router.add_api_route("/-/links", self.links, methods=["GET"])
        self.router.add_api_route("/-/links/{node}/rates", self.rates, methods=["GET"])

    async def links(self) -> Response:
        """Tests the links from this node to all its peers."""
        return answer(Links(links=await self._service.links.links()))

    async def rates(self, node: str) -> Response:
        """Measures the rates to and from one peer. Nothing is measured for an unknown name."""
        return answer(await self._service.links.rates(NodeId(node)))

"""Declares a native route at its handler, and puts the authorizer in front of that handler.

``route`` states the right that a route needs, and is the only way to register one. ``documented``
(``openapi.py``) describes it in the OpenAPI document. The handler's signature lists its query
parameters, and any other parameter is refused.
"""

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, ClassVar, override

from fastapi import APIRouter, Request, Response
from fastapi.routing import APIRoute
from starlette.exceptions import HTTPException

from api.authorization import Authorizer, Needs, Served, client_of
from api.freshness import Freshness
from api.readmission import admit_again
from api.rest.answers import with_etag
from api.rest.openapi import operation_of
from api.rest.parameters import check_query
from node.config import Config
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.service.facade import Service


def route[Handler: Callable[..., Any]](
    method: str,
    path: str,
    needs: Needs,
    served: Served = Served.AS_USUAL,
    *,
    query: tuple[str, ...] = (),
) -> Callable[[Handler], Handler]:
    """Declares a method of a ``Routes`` class as the handler of a route.
    ``query`` names further query parameters, which the handler itself does not take."""

    def declare(handler: Handler) -> Handler:
        declaration = Declaration(method, path, needs, served, query)
        vars(handler).setdefault("declarations", []).append(declaration)
        return handler

    return declare


@dataclass(frozen=True, slots=True)
class Declaration:
    method: str
    path: str
    needs: Needs
    served: Served
    query: tuple[str, ...]


class Routes:
    """The handlers of one resource."""

    tag: ClassVar[str] = ""
    """The section of the OpenAPI document that lists them."""
    has_etags: ClassVar[bool] = True
    """Whether clients may cache the answers of the documented reads."""

    def router(self, authorizer: Authorizer) -> APIRouter:
        router = APIRouter()
        for name, member in vars(type(self)).items():
            for declaration in getattr(member, "declarations", ()):
                router.routes.append(GuardedRoute(declaration, self, name, authorizer))
        return router


class ServiceRoutes(Routes):
    """Handlers that call the node's services."""

    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config

    def _client(self, request: Request) -> str:
        return client_of(self._service.access, request.state.who, request.scope)

    async def _read(self, request: Request, name: RepositoryName, fresh: Freshness) -> Register:
        client = self._client(request)
        return await self._service.reads.read(
            name, fresh.consistency, fresh.at_least, client=client
        )


class GuardedRoute(APIRoute):
    """A route that authorizes a request before FastAPI parses any parameter."""

    def __init__(
        self, declaration: Declaration, routes: Routes, name: str, authorizer: Authorizer
    ) -> None:
        handler = getattr(routes, name)
        operation = operation_of(handler)
        self.declaration = declaration
        self._authorizer = authorizer
        self._has_etag = routes.has_etags and operation is not None and declaration.method == "GET"

        options: dict[str, Any] = {"include_in_schema": False}
        if operation is not None:
            options = operation.options(declaration.needs, routes.tag, has_etag=self._has_etag)
        super().__init__(declaration.path, handler, methods=[declaration.method], **options)

    @override
    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handle = super().get_route_handler()
        declaration = self.declaration
        query = [*(field.alias for field in self.dependant.query_params), *declaration.query]

        async def guarded(request: Request) -> Response:
            if request.method != declaration.method:
                raise HTTPException(405)  # FastAPI passes HEAD to a route for GET
            await self._authorizer(request, declaration.needs, declaration.served)
            check_query(request, query)

            response = await handle(request)
            # A write is authorized again when it is submitted.
            if request.method == "GET":
                await admit_again(request.scope)
            if self._has_etag and response.status_code == 200:
                return with_etag(request, response)
            return response

        return guarded

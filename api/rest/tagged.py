"""Adds an ``ETag`` to GET responses, and answers 304 if the client's copy is current. Also documents this in OpenAPI.

The authorizer and the handler run first, as for any request. So a 304 is as fresh as a 200, and needs the same permission.
"""

from collections.abc import Callable, Coroutine
from typing import Any

from fastapi import Request, Response
from fastapi.routing import APIRoute

from api.etags import REVALIDATE, etag_of, is_cached
from api.rest.openapi import IF_NONE_MATCH, with_etag


class TaggedRoute(APIRoute):
    """A ``route_class`` that adds ETags to GET routes, and leaves other methods unchanged."""

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        if "GET" in options["methods"]:
            options["responses"] = with_etag(options["responses"])
            options["openapi_extra"] = {**(options.get("openapi_extra") or {}), "parameters": [IF_NONE_MATCH]}
        super().__init__(path, endpoint, **options)

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handler = super().get_route_handler()

        async def tagged(request: Request) -> Response:
            answer = await handler(request)
            return _tagged(request, answer) if request.method == "GET" and answer.status_code == 200 else answer

        return tagged


def _tagged(request: Request, answer: Response) -> Response:
    etag = etag_of(answer.body)
    answer.headers.update({"etag": etag, "cache-control": REVALIDATE})
    if not is_cached(request, etag):
        return answer
    return Response(None, 304, {name: value for name, value in answer.headers.items() if not name.startswith("content-")})

"""Builds REST responses: the JSON body, the ``ETag``, the headers for a read's version and
consistency, and links to the next page."""

import json
from collections.abc import Callable, Coroutine, Mapping
from datetime import UTC, date, datetime
from typing import Any, overload
from urllib.parse import urlencode

from fastapi import Request, Response
from fastapi.routing import APIRoute
from pydantic_core import to_json

from api.etags import REVALIDATE, etag_of, is_cached
from api.freshness import consistency_headers, position_headers
from api.rest.openapi import IF_NONE_MATCH, with_etag
from node.common.answers.common import Time
from node.protocol.model.register import Register
from node.service.read.reads import ReadConsistency


def answer(
    body: Mapping[str, object], status: int = 200, headers: Mapping[str, str] | None = None
) -> Response:
    """Builds a JSON response from one of the types in ``node.common.answers``.
    The fields keep their order, and none is added."""
    return Response(
        to_json(body, inf_nan_mode="null"),
        status_code=status,
        headers={"Cache-Control": "no-store", **(headers or {})},
        media_type="application/json",
    )


def plain_answer(body: Mapping[str, object], status: int = 200) -> Response:
    """Like ``answer``, in ASCII. A report of damage may quote names that are not valid Unicode."""
    return Response(
        json.dumps(body).encode(), status, {"Cache-Control": "no-store"}, "application/json"
    )


def at(ms: int) -> Time:
    """Formats milliseconds since 1970 as a UTC time."""
    return time_text(datetime.fromtimestamp(ms / 1000, UTC))


@overload
def time_text(time: date) -> str: ...
@overload
def time_text(time: None) -> None: ...
def time_text(time: date | None) -> str | None:
    """Formats a day or a time as in RFC 3339."""
    return time.isoformat().replace("+00:00", "Z") if time else None


def read_headers(register: Register | None, consistency: ReadConsistency) -> dict[str, str]:
    """Returns the headers of a read.
    ``register`` is ``None`` for a list of repositories, which has no single version."""
    headers = consistency_headers(consistency)
    if register is not None:
        headers |= position_headers(register.position)
    return headers


def link_next(request: Request, **query: str | int | None) -> dict[str, str]:
    """Builds a relative Link header (RFC 8288), which is valid behind any proxy.
    Parameters set to ``None`` are omitted."""
    given = {name: value for name, value in query.items() if value is not None}
    return {"Link": f'<{request.url.path}?{urlencode(given)}>; rel="next"'}


class TaggedRoute(APIRoute):
    """A ``route_class`` that adds ETags to GET routes, and leaves other methods unchanged."""

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        if "GET" in options["methods"]:
            options["responses"] = with_etag(options["responses"])
            options["openapi_extra"] = {
                **(options.get("openapi_extra") or {}),
                "parameters": [IF_NONE_MATCH],
            }
        super().__init__(path, endpoint, **options)

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handler = super().get_route_handler()

        async def tagged(request: Request) -> Response:
            answer = await handler(request)
            if request.method == "GET" and answer.status_code == 200:
                return _tagged(request, answer)
            return answer

        return tagged


def _tagged(request: Request, answer: Response) -> Response:
    etag = etag_of(answer.body)
    answer.headers.update({"etag": etag, "cache-control": REVALIDATE})
    if not is_cached(request, etag):
        return answer
    headers = {
        name: value for name, value in answer.headers.items() if not name.startswith("content-")
    }
    return Response(status_code=304, headers=headers)

"""Builds REST responses: the JSON body, the ``ETag``, the headers for a read's version and
consistency, and links to the next page."""

import json
from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import overload
from urllib.parse import urlencode

import msgspec
from fastapi import Request, Response
from pydantic_core import to_json

from api.etags import REVALIDATE, etag_of, is_cached
from api.freshness import consistency_headers, position_headers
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


def struct_answer(value: object) -> Response:
    """Like ``answer``, for what msgspec encodes."""
    return Response(
        msgspec.json.encode(value), 200, {"Cache-Control": "no-store"}, "application/json"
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


def read_headers(register: Register, consistency: ReadConsistency) -> dict[str, str]:
    """Returns the headers of a read of one repository."""
    return consistency_headers(consistency) | position_headers(register.position)


def link_to_cursor(
    request: Request, cursor: str | None, **query: str | int | None
) -> dict[str, str]:
    """Links to the page at ``cursor``. The last page has no cursor, and gets no header."""
    return link_next(request, cursor=cursor, **query) if cursor else {}


def link_next(request: Request, **query: str | int | None) -> dict[str, str]:
    """Builds a relative Link header (RFC 8288), which is valid behind any proxy.
    Parameters set to ``None`` are omitted."""
    given = {name: value for name, value in query.items() if value is not None}
    return {"Link": f'<{request.url.path}?{urlencode(given)}>; rel="next"'}


def with_etag(request: Request, answer: Response) -> Response:
    """Makes an answer cacheable. Returns a 304 instead if the client has it already."""
    etag = etag_of(answer.body)
    answer.headers.update({"etag": etag, "cache-control": REVALIDATE})
    if not is_cached(request, etag):
        return answer
    headers = {
        name: value for name, value in answer.headers.items() if not name.startswith("content-")
    }
    return Response(status_code=304, headers=headers)

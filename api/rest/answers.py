"""Builds REST responses: the JSON body, the headers for a read's version and consistency, and links to the next page."""

import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

from fastapi import Request, Response
from pydantic import BaseModel

from api.freshness import consistency_headers, position_headers
from node.protocol.model.register import Register
from node.service.read.reads import ReadConsistency


def answer(
    model: BaseModel, status: int = 200, headers: Mapping[str, str] | None = None, *, given_only: bool = False
) -> Response:
    """Builds a JSON response. With ``given_only``, fields that were not set explicitly are omitted."""
    return Response(
        model.model_dump_json(exclude_unset=given_only).encode(),
        status_code=status,
        headers={"Cache-Control": "no-store", **(headers or {})},
        media_type="application/json",
    )


def plain_answer(body: Mapping[str, Any], status: int = 200) -> Response:
    """Builds a JSON response for a route that has no model."""
    return Response(json.dumps(body).encode(), status, {"Cache-Control": "no-store"}, "application/json")


def read_headers(register: Register | None, consistency: ReadConsistency) -> dict[str, str]:
    """Returns the headers of a read. ``register`` is ``None`` for a list of repositories, which has no single version."""
    headers = consistency_headers(consistency)
    if register is not None:
        headers |= position_headers(register.position)
    return headers


def link_next(request: Request, **query: str | int | None) -> dict[str, str]:
    """Builds a relative Link header (RFC 8288), which is valid behind any proxy. Parameters set to ``None`` are omitted."""
    given = {name: value for name, value in query.items() if value is not None}
    return {"Link": f'<{request.url.path}?{urlencode(given)}>; rel="next"'}

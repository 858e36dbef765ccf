"""Declares the routes that the OpenAPI document describes."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from fastapi import APIRouter, Depends

from api.rest.openapi import Responses
from api.rest.parameters import only


class RestRouter(APIRouter):
    """A router whose routes refuse every query parameter that they do not name."""

    def add(
        self,
        method: str,
        path: str,
        endpoint: Callable[..., Any],
        operation: str,
        responses: Responses,
        *,
        query: Sequence[str] = (),
        body: Mapping[str, Any] | None = None,
    ) -> None:
        """``responses`` comes from ``documented``, and its lowest status means success. ``body`` is
        the JSON schema of the request. FastAPI cannot infer it, because msgspec decodes the
        body."""
        extra = None
        if body:
            content = {"application/json": {"schema": body}}
            extra = {"requestBody": {"required": True, "content": content}}
        self.add_api_route(
            path,
            endpoint,
            methods=[method],
            operation_id=operation,
            status_code=min(map(int, responses)),
            dependencies=[Depends(only(*query))],
            openapi_extra=extra,
            responses=responses,
        )

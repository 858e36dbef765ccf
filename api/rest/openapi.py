"""The OpenAPI document: FastAPI's description of the routes, extended with further details and an
example of every response.

``make generate-openapi`` writes it to ``docs/openapi.json``, and a test compares the two.
"""

import json
from collections.abc import Iterable, Mapping
from functools import cache, reduce
from itertools import product
from operator import or_
from types import UnionType
from typing import Annotated, Any, NotRequired, Union, get_args, get_origin, is_typeddict

from fastapi import FastAPI
from fastapi.openapi.utils import get_openapi
from fastapi.routing import iter_route_contexts
from pydantic import BaseModel, ConfigDict, Field, create_model

from api.etags import REVALIDATE
from api.problems import CONTENT_TYPE, KINDS
from node.common.answers.common import DIGEST, EXAMPLES, TXN, Default
from node.common.answers.outcomes import Unsettled
from node.common.answers.problems import Problem

COMMON_PROBLEMS: tuple[str, ...] = (
    "bad-framing",
    "not-acceptable",
    "request-timeout",
    "target-too-long",
    "invalid-request",
    "wrong-host",
    "headers-too-large",
    "internal-error",
    "busy",
    "bad-header",
    "unauthenticated",
    "forbidden",
    "access-unknown",
    "too-many-requests",
)
READ_PROBLEMS = ("read-unavailable", "no-answer", "storage-failed", *COMMON_PROBLEMS)
FRESHNESS_PROBLEMS = ("version-not-reached", *READ_PROBLEMS)
"""The problem types of read routes that accept the two ``freshness`` headers."""
WRITE_PROBLEMS = ("quorum-not-reached", "no-answer", "storage-failed", *COMMON_PROBLEMS)
BODY_PROBLEMS = ("malformed-json", "body-too-large", "unsupported-media-type", "key-reused")

HEADERS: Mapping[str, tuple[str, str]] = {
    "X-Request-Id": (
        "The id that the request sent, if it is valid, or else a new one.",
        "4f1d2a9c0b7e6d53",
    ),
    "X-Gitquorum-Version": ("Number of committed changes of the repository.", "42"),
    "X-Gitquorum-Digest": ("The chained hash of the repository's committed changes.", DIGEST),
    "X-Gitquorum-Consistency": (
        "How fresh this answer is: linearizable, bounded=SECONDS or local.",
        "linearizable",
    ),
    "Link": (
        "The next page, rel=next; absent on the last one.",
        '</repos?cursor=YWxpY2U&limit=100>; rel="next"',
    ),
    "Location": (
        "The URL at which to check the outcome.",
        f"/transactions/{TXN}?repo=alice/project&base=41",
    ),
    "Retry-After": ("Seconds after which to try again.", "2"),
    "ETag": (
        "Identifies this body. Send it in If-None-Match to revalidate.",
        'W/"5d41402abc4b2a76b9719d911017c592"',
    ),
    "Cache-Control": (
        "A client may cache the response, but must revalidate it before each use.",
        REVALIDATE,
    ),
}

IF_NONE_MATCH = {
    "name": "If-None-Match",
    "in": "header",
    "required": False,
    "description": "The ETag of a cached response. If the body is unchanged, the status is 304.",
    "schema": {"type": "string"},
}

DESCRIPTION = (
    "A cluster of Git servers in which every write is on a quorum of nodes "
    "before it is acknowledged.\n\n"
    "Any node accepts any request. Errors are `application/problem+json` (RFC 9457). "
    "Every answer has an `X-Request-Id`.\n"
    "Any git client can clone and push at `/{owner}/{repo}.git`.\n"
)

Responses = dict[int | str, dict[str, Any]]


def documented(
    models: Mapping[int, type],
    slugs: Iterable[str],
    *,
    headers: Mapping[int, tuple[str, ...]] | None = None,
) -> Responses:
    """Builds FastAPI's ``responses``: the models and problems by status, with one example for each
    problem type. An ``Unsettled`` response always has a ``Location``."""
    found: Responses = {}
    for status, model in models.items():
        named = ["X-Request-Id", *(headers or {}).get(status, ())]
        if model is Unsettled:
            named.append("Location")
        found[status] = {
            "model": model_of(model),
            "description": (model.__doc__ or "").strip(),
            "content": {"application/json": {"example": EXAMPLES[model.__name__]}},
            "headers": {name: _header(name) for name in named},
        }
    return found | _problem_responses(tuple(slugs))


@cache
def _problem_responses(slugs: tuple[str, ...]) -> Responses:
    """Groups the descriptions of these problem types by status.
    The result is shared between routes, so do not modify it."""
    found: Responses = {}
    for slug in slugs:
        kind = KINDS[slug]
        entry = found.setdefault(
            kind.status,
            {
                "description": "",
                "content": {
                    CONTENT_TYPE: {
                        "schema": {"$ref": "#/components/schemas/Problem"},
                        "examples": {},
                    }
                },
                "headers": {"X-Request-Id": _header("X-Request-Id")},
            },
        )
        examples = entry["content"][CONTENT_TYPE]["examples"]
        examples.setdefault(slug, {"summary": kind.title, "value": _problem_example(slug)})
        if kind.retry_after_s is not None:
            entry["headers"]["Retry-After"] = _header("Retry-After")
        titles = [example["summary"] for example in examples.values()]
        entry["description"] = "; ".join(titles) + "."
    return found


def with_etag(responses: Responses) -> Responses:
    """Adds the caching headers and the 304 response to the ``responses`` of a cacheable read."""
    caching = {name: _header(name) for name in ("ETag", "Cache-Control")}
    headers = responses[200]["headers"] | caching
    unchanged = {"description": "The body matches If-None-Match.", "headers": headers}
    return {**responses, 200: {**responses[200], "headers": headers}, 304: unchanged}


@cache
def model_of(shape: type) -> type[BaseModel]:
    """Describes an answer as a pydantic model, from which FastAPI makes its schema.
    No response passes through the model."""
    fields: dict[str, Any] = {
        name: _annotation(hint) for name, hint in shape.__annotations__.items()
    }
    config = ConfigDict(extra="forbid", json_schema_extra={"example": EXAMPLES[shape.__name__]})
    return create_model(shape.__name__, __config__=config, __doc__=shape.__doc__, **fields)


def _annotation(hint: Any) -> Any:
    """Translates the type of an answer's field, with its markers, for pydantic."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is NotRequired:
        return _annotation(arguments[0])
    if origin is Annotated:
        shown, *markers = arguments
        field: dict[str, Any] = {}
        for marker in markers:
            if isinstance(marker, str):
                field["description"] = marker
            elif isinstance(marker, Default):
                field["default"] = marker.value
            else:
                shown = marker
        return Annotated[_annotation(shown), Field(**field)]
    if origin in (Union, UnionType):
        return reduce(or_, map(_annotation, arguments))
    if origin in (list, dict):
        return origin[tuple(map(_annotation, arguments))]
    return model_of(hint) if is_typeddict(hint) else hint


def document(app: FastAPI) -> dict[str, Any]:
    """Returns the whole document, which is generated once per application."""
    if app.openapi_schema is None:
        made = get_openapi(
            title=app.title,
            version=app.version,
            description=app.description,
            routes=app.routes,
            tags=app.openapi_tags,
        )
        schemas = made["components"]["schemas"]
        schemas["Problem"] = model_of(Problem).model_json_schema() | {"additionalProperties": True}
        for unused in ("HTTPValidationError", "ValidationError"):
            schemas.pop(unused, None)
        _restore_examples(made)
        _restore_request_examples(made, app)
        app.openapi_schema = made
    return app.openapi_schema


def _restore_examples(made: dict[str, Any]) -> None:
    """Restores the null values that FastAPI drops from examples, where they are meaningful."""
    for name, schema in made["components"]["schemas"].items():
        if name in EXAMPLES:
            schema["example"] = EXAMPLES[name]
    for methods in made["paths"].values():
        for operation in methods.values():
            for response in operation["responses"].values():
                for content in response.get("content", {}).values():
                    name = content["schema"].get("$ref", "").rpartition("/")[2]
                    if "example" in content and name in EXAMPLES:
                        content["example"] = EXAMPLES[name]


def _restore_request_examples(made: dict[str, Any], app: FastAPI) -> None:
    """Does the same for the request bodies that routes describe themselves."""
    for route in iter_route_contexts(app.routes):
        if not route.include_in_schema:
            continue
        extra = route.openapi_extra or {}
        contents = extra.get("requestBody", {}).get("content", {})
        for (media_type, content), method in product(contents.items(), route.methods or ()):
            if "example" in content["schema"]:
                body = made["paths"][route.path_format][method.lower()]["requestBody"]
                body["content"][media_type]["schema"]["example"] = content["schema"]["example"]


def text(app: FastAPI) -> str:
    """The document as it is written to ``docs/openapi.json``."""
    return json.dumps(document(app), indent=2, ensure_ascii=False, sort_keys=True) + "\n"


def _header(name: str) -> dict[str, Any]:
    description, example = HEADERS[name]
    return {"description": description, "schema": {"type": "string"}, "example": example}


def _problem_example(slug: str) -> dict[str, Any]:
    kind = KINDS[slug]
    shown: dict[str, Any] = {
        "type": kind.type,
        "title": kind.title,
        "status": kind.status,
        "detail": kind.advice,
        "instance": "/repos",
        "request_id": HEADERS["X-Request-Id"][1],
    }
    if slug == "quorum-not-reached":
        shown |= {
            "transaction_id": TXN,
            "quorum": 2,
            "voters": 3,
            "confirmed": 1,
            "sent": True,
            "votes": [EXAMPLES["NodeVote"]],
        }
    return shown

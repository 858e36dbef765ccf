"""The OpenAPI document: FastAPI's description of the routes, extended with further details and an
example of every response.

``make generate-openapi`` writes it to ``docs/openapi.json``, and a test compares the two.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache, reduce
from itertools import product
from operator import or_
from types import UnionType
from typing import Annotated, Any, NotRequired, Union, get_args, get_origin, is_typeddict

import msgspec
from fastapi import FastAPI
from fastapi.openapi.utils import get_openapi
from fastapi.routing import iter_route_contexts
from pydantic import BaseModel, ConfigDict, Field, create_model

from api.authorization import Needs, On
from api.etags import REVALIDATE
from api.freshness import CONSISTENCY_HEADER, DIGEST_HEADER, VERSION_HEADER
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
"""Every route may report these."""
REPOSITORY_PROBLEMS = ("bad-name", "repository-absent")
READ_PROBLEMS = ("read-unavailable", "no-answer", "storage-failed")
FRESHNESS_PROBLEMS = ("version-not-reached", *READ_PROBLEMS)
"""The problem types of read routes that accept the two ``freshness`` headers."""
WRITE_PROBLEMS = ("quorum-not-reached", "no-answer", "storage-failed")
BODY_PROBLEMS = ("malformed-json", "body-too-large", "unsupported-media-type", "key-reused")

POSITION_HEADERS = (VERSION_HEADER, DIGEST_HEADER)
READ_HEADERS = (*POSITION_HEADERS, CONSISTENCY_HEADER)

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


def documented[Handler: Callable[..., Any]](
    name: str,
    answers: Mapping[int, type],
    problems: tuple[str, ...] = (),
    *,
    headers: tuple[str, ...] = (),
    body: object = None,
    example: object = None,
    has_text: bool = False,
) -> Callable[[Handler], Handler]:
    """Lists a route in the document, with its handler's docstring as the description.

    Args:
        answers: The type of the answer for each status. The lowest status means success.
        problems: The problem types, apart from the common ones and those that follow from a
            repository in the path, a ``body`` or an ``Unsettled`` answer.
        headers: The headers of a successful answer.
        body: The type into which the handler decodes the request, of which ``example`` is one.
        has_text: Whether a successful answer may be plain text too.
    """

    def describe(handler: Handler) -> Handler:
        operation = Operation(name, answers, problems, headers, body, example, has_text)
        vars(handler)["operation"] = operation
        return handler

    return describe


def described(description: str | None = None, /, **schema: object) -> msgspec.Meta:
    """Describes a field of a request body. ``schema`` states rules that are checked after decoding,
    where the refusal can explain more."""
    return msgspec.Meta(description=description, extra_json_schema=schema)


def operation_of(handler: object) -> Operation | None:
    return getattr(handler, "operation", None)


@dataclass(frozen=True, slots=True)
class Operation:
    """The arguments of ``documented``."""

    name: str
    answers: Mapping[int, type]
    problems: tuple[str, ...]
    headers: tuple[str, ...]
    body: object
    example: object
    has_text: bool

    def options(self, needs: Needs, tag: str, *, has_etag: bool) -> dict[str, Any]:
        """Returns the arguments from which FastAPI describes the route."""
        responses = self._responses() | _problem_responses(self._all_problems(needs))
        extra: dict[str, Any] = {}
        if self.body:
            schema = _schema_of(self.body) | {"example": self.example}
            content = {"application/json": {"schema": schema}}
            extra["requestBody"] = {"required": True, "content": content}
        if has_etag:
            headers = responses[200]["headers"]
            headers |= {name: _header(name) for name in ("ETag", "Cache-Control")}
            responses[304] = {"description": "The body matches If-None-Match.", "headers": headers}
            extra["parameters"] = [IF_NONE_MATCH]
        return {
            "operation_id": self.name,
            "tags": [tag],
            "status_code": min(self.answers),
            "responses": responses,
            "openapi_extra": extra,
        }

    def _all_problems(self, needs: Needs) -> frozenset[str]:
        slugs = {*self.problems, *COMMON_PROBLEMS}
        if needs.on is On.REPOSITORY:
            slugs.update(REPOSITORY_PROBLEMS)
        if self.body:
            slugs.update(BODY_PROBLEMS)
        if Unsettled in self.answers.values():
            slugs.update(WRITE_PROBLEMS)
        return frozenset(slugs)

    def _responses(self) -> Responses:
        success = min(self.answers)
        found: Responses = {}
        for status, model in self.answers.items():
            named = ["X-Request-Id"]
            if status == success:
                named += self.headers
            if model is Unsettled:
                named.append("Location")
            found[status] = {
                "model": model_of(model),
                "description": (model.__doc__ or "").strip(),
                "content": {"application/json": {"example": EXAMPLES[model.__name__]}},
                "headers": {name: _header(name) for name in named},
            }
        if self.has_text:
            found[success]["content"]["text/plain"] = {"schema": {"type": "string"}}
        return found


@cache
def _schema_of(body: object) -> dict[str, Any]:
    """Returns a body's JSON Schema, with references inlined and with JavaScript's anchors."""
    (root,), named = msgspec.json.schema_components([body], ref_template="{name}")

    def inlined(part: Any) -> Any:
        if isinstance(part, dict):
            if "$ref" in part:
                return inlined(named[part["$ref"]])
            return {key: inlined(value) for key, value in part.items()}
        if isinstance(part, list):
            return [inlined(each) for each in part]
        return part.replace(r"\A", "^").replace(r"\Z", "$") if isinstance(part, str) else part

    return dict(inlined(root))


@cache
def _problem_responses(slugs: frozenset[str]) -> Responses:
    """Groups the descriptions of these problem types by status.
    The result is shared between routes, so do not modify it."""
    found: Responses = {}
    for slug in sorted(slugs, key=list(KINDS).index):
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

"""Executes a GraphQL request. Errors have GitHub's form and the status 200.

An object of ``schema.graphql`` is a dictionary. A field has the value under its name, unless some
module's ``RESOLVERS`` has a function for it. That gets the ``Work``, the object and the arguments.
"""

import asyncio
from collections.abc import Awaitable
from typing import Any

import msgspec
from graphql import Executor, GraphQLError, GraphQLResolveInfo
from graphql.pyutils import camel_to_snake, is_awaitable
from msgspec import Struct
from starlette.responses import Response

from api.github.graphql import (
    auto_merges,
    changes,
    commits,
    conversation,
    lacking,
    merge_queues,
    mutations,
    owners,
    pulls,
    releases,
    repositories,
    search,
)
from api.github.graphql.documents import ERRORS_MAX, SCHEMA, checked
from api.github.graphql.executor import SerialExecutor
from api.github.graphql.objects import Resolvers
from api.github.graphql.work import LimitExceeded, RestFailed, Work
from api.github.request import ApiRequest
from api.problems import problem
from api.server.middleware import noted
from node.service.github.values import Json

BODY_BYTES_MAX = 512 * 1024
"""This has room for the longest description or comment, even if each character is escaped."""
QUERY_BYTES_MAX = 32 * 1024
"""The limit without the texts of a mutation's input."""
RESOLVERS: Resolvers = {
    **owners.RESOLVERS,
    **repositories.RESOLVERS,
    **releases.RESOLVERS,
    **commits.RESOLVERS,
    **pulls.RESOLVERS,
    **auto_merges.RESOLVERS,
    **merge_queues.RESOLVERS,
    **changes.RESOLVERS,
    **conversation.RESOLVERS,
    **search.RESOLVERS,
    **mutations.RESOLVERS,
    **lacking.RESOLVERS,
}

_TEXTS = ("body", "commitBody")
_TYPES = {401: "FORBIDDEN", 403: "FORBIDDEN", 404: "NOT_FOUND", 429: "RATE_LIMITED"}


class _Body(Struct, rename="camel"):
    query: str
    variables: dict[str, Any] | None = None
    operation_name: str | None = None


async def run(req: ApiRequest) -> Response:
    asked = _decoded(req)
    async with req.backend.queries.turn(req.client, req.client):
        work = Work(req, asked.query)
        try:
            return req.answer(await _executed(work, asked))
        finally:
            work.charge()


async def _executed(work: Work, asked: _Body) -> Json:
    req = work.req
    try:
        await work.pause()
        executor = await asyncio.to_thread(_prepared, work, asked)
        if isinstance(executor, list):
            return {"data": None, "errors": _all_shown(req, executor)}
        result: Any = executor.execute_operation()
        result = await result if is_awaitable(result) else result
    except GraphQLError as invalid:
        return {"errors": _all_shown(req, [invalid])}
    except LimitExceeded as excess:
        return {"data": None, "errors": [_typed(excess)]}
    errors = _all_shown(req, result.errors or [])
    return {"data": result.data} | ({"errors": errors} if errors else {})


def _prepared(work: Work, asked: _Body) -> Executor[Any] | list[GraphQLError]:
    """Raises ``GraphQLError`` for the query's text, and returns the errors of its variables."""
    return SerialExecutor.build(
        SCHEMA,
        checked(asked.query),
        root_value={},
        context_value=work,
        raw_variable_values=asked.variables,
        operation_name=asked.operation_name,
        field_resolver=_resolve,
        max_coercion_errors=ERRORS_MAX,
    )


def _decoded(req: ApiRequest) -> _Body:
    if len(req.body) <= BODY_BYTES_MAX:
        asked = req.decode_body(_Body)
        if len(req.body) <= QUERY_BYTES_MAX or _size_without_texts(asked) <= QUERY_BYTES_MAX:
            return asked
    raise problem(
        "body-too-large",
        f"A GraphQL request may have at most {QUERY_BYTES_MAX} bytes, "
        f"or {BODY_BYTES_MAX} with the body of an input variable.",
    )


def _size_without_texts(asked: _Body) -> int:
    inputs = (each for each in (asked.variables or {}).values() if isinstance(each, dict))
    texts = [each[name] for each in inputs for name in _TEXTS if isinstance(each.get(name), str)]
    return len(msgspec.json.encode(asked)) - len(msgspec.json.encode(texts))


def _resolve(source: Json, info: GraphQLResolveInfo[Work], **arguments: Any) -> Any:
    work = info.context
    resolver = RESOLVERS.get(f"{info.parent_type.name}.{info.field_name}")
    if resolver is None:
        return source[info.field_name]
    given = {camel_to_snake(name): value for name, value in arguments.items()}
    value = resolver(work, source, **given)
    return _awaited(work, value) if is_awaitable(value) else _counted(work, value)


async def _awaited(work: Work, pending: Awaitable[Any]) -> Any:
    return _counted(work, await pending)


def _counted(work: Work, value: Any) -> Any:
    """A page's items are built even if the query selects only their number."""
    work.spend(fields=len(value.get("nodes", ())) if isinstance(value, dict) else 0)
    return value


def _all_shown(req: ApiRequest, errors: list[GraphQLError]) -> list[Json]:
    return [_shown(req, error) for error in errors[:ERRORS_MAX]]


def _shown(req: ApiRequest, error: GraphQLError) -> Json:
    """Formats an error.
    A failure of the node is logged as in REST, and its details are withheld from the client."""
    cause = error.original_error
    shown = dict(error.formatted)
    if cause is None or isinstance(cause, GraphQLError) or not error.path:
        return shown
    if not isinstance(cause, RestFailed | LimitExceeded):
        what = noted(cause, req.request.scope)
        cause = RestFailed(what.kind.status, what.detail or what.kind.advice)
    return shown | _typed(cause)


def _typed(cause: RestFailed | LimitExceeded) -> Json:
    kind = _TYPES.get(
        cause.status, "UNPROCESSABLE" if cause.status < 500 else "SERVICE_UNAVAILABLE"
    )
    return {"type": kind, "message": cause.message}

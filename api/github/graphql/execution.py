"""Executes a GraphQL request. Errors have GitHub's form and the status 200.

An object of ``schema.graphql`` is a dictionary. A field has the value under its name, unless some
module's ``RESOLVERS`` has a function for it. That gets the ``Work``, the object and the arguments.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import aclosing
from typing import Any

import msgspec
from graphql import GraphQLError, GraphQLResolveInfo, execute
from graphql.pyutils import camel_to_snake, is_awaitable
from msgspec import Struct

from api.github.graphql import (
    changes,
    commits,
    conversation,
    lacking,
    mutations,
    owners,
    pulls,
    releases,
    repositories,
    search,
)
from api.github.graphql.documents import ERRORS_MAX, SCHEMA, checked
from api.github.graphql.objects import Resolvers
from api.github.graphql.work import RestFailed, Work
from api.github.request import ApiRequest
from api.problems import problem
from api.server.middleware import noted
from node.github.values import Json
from node.protocol.model.ids import RepoId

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


async def run(req: ApiRequest) -> Json:
    asked = _decoded(req)
    async with req.backend.queries.turn(RepoId(req.client), req.client):
        try:
            document = await asyncio.to_thread(checked, asked.query, asked.variables or {})
        except GraphQLError as error:
            return {"errors": [_shown(req, error)]}
        async with aclosing(Work(req, asked.query)) as work:
            result: Any = execute(
                SCHEMA,
                document,
                root_value={},
                context_value=work,
                variable_values=asked.variables,
                operation_name=asked.operation_name,
                field_resolver=_resolve,
            )
            result = await result if is_awaitable(result) else result
    errors = [_shown(req, error) for error in (result.errors or ())[:ERRORS_MAX]]
    return {"data": result.data} | ({"errors": errors} if errors else {})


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


def _resolve(source: Json, info: "GraphQLResolveInfo[Work]", **arguments: Any) -> Any:
    work = info.context
    work.spend(fields=1)
    resolver = RESOLVERS.get(f"{info.parent_type.name}.{info.field_name}")
    if resolver is None:
        return _counted(work, source[info.field_name])
    given = {camel_to_snake(name): value for name, value in arguments.items()}
    value = resolver(work, source, **given)
    if is_awaitable(value):
        return _awaited(work, value)
    _count_page(work, value)
    return _counted(work, value)


async def _awaited(work: Work, pending: Awaitable[Any]) -> Any:
    value = await pending
    _count_page(work, value)
    await work.pause()
    return _counted(work, value)


def _count_page(work: Work, value: Any) -> None:
    """A page's items are built even if the query selects only their number."""
    work.spend(fields=len(value.get("nodes", ())) if isinstance(value, dict) else 0)


def _counted(work: Work, value: Any) -> Any:
    """Aliases can repeat a long text, so each copy counts."""
    if isinstance(value, str):
        work.spend(size_bytes=len(value))
    return _one_by_one(work, value) if value and isinstance(value, list) else value


async def _one_by_one(work: Work, items: list[Any]) -> AsyncIterator[Any]:
    for each in items:
        work.spend(fields=1)
        await work.pause()
        yield each


def _shown(req: ApiRequest, error: GraphQLError) -> Json:
    """Formats an error.
    A failure of the node is logged as in REST, and its details are withheld from the client."""
    cause = error.original_error
    shown = dict(error.formatted)
    if cause is None or isinstance(cause, GraphQLError) or not error.path:
        return shown
    if not isinstance(cause, RestFailed):
        what = noted(cause, req.request.scope)
        cause = RestFailed(what.kind.status, what.detail or what.kind.advice)
    kind = _TYPES.get(
        cause.status, "UNPROCESSABLE" if cause.status < 500 else "SERVICE_UNAVAILABLE"
    )
    return shown | {"type": kind, "message": cause.message}

"""Parses a GraphQL request, checks its size, depth and cost, and executes it.
Errors have GitHub's form and the status 200."""

import asyncio
import re
from contextlib import aclosing
from pathlib import Path
from typing import Any

from graphql import (
    DocumentNode,
    FieldNode,
    FragmentDefinitionNode,
    FragmentSpreadNode,
    GraphQLError,
    GraphQLResolveInfo,
    InlineFragmentNode,
    OperationDefinitionNode,
    SelectionSetNode,
    build_schema,
    execute,
    parse,
    validate,
)
from graphql.pyutils import is_awaitable
from msgspec import Struct

from api.github.graphql.resolvers import PAGE_MAX, Query, RestFailed
from api.github.request import ApiRequest
from api.github.root import EXCLUDED
from api.problems import problem
from api.server.middleware import noted
from node.github.values import Json
from node.protocol.model.ids import RepoId

BODY_BYTES_MAX = 32 * 1024
TOKENS_MAX = 1000
DEPTH_MAX = 12
COST_MAX = 10_000
ERRORS_MAX = 10
SCHEMA = build_schema(Path(__file__).with_name("schema.graphql").read_text())

_LISTS = dict.fromkeys(
    ("repositories", "releases", "search", "members", "types", "fields"), PAGE_MAX
)
_LISTS |= dict.fromkeys(
    ("args", "inputFields", "enumValues", "directives", "interfaces", "possibleTypes"), 10
)
"""The assumed length of each list.
The lengths are used to estimate how many fields a query will return."""
_EXCLUDED_FIELD = re.compile(r"(?i)pull_?request|issue")
_TYPES = {401: "FORBIDDEN", 403: "FORBIDDEN", 404: "NOT_FOUND", 429: "RATE_LIMITED"}


class _Body(Struct, rename="camel"):
    query: str
    variables: dict[str, Any] | None = None
    operation_name: str | None = None


async def run(req: ApiRequest) -> Json:
    if len(req.body) > BODY_BYTES_MAX:
        raise problem(
            "body-too-large", f"A GraphQL request may have at most {BODY_BYTES_MAX} bytes."
        )
    asked = req.decode_body(_Body)
    async with req.backend.queries.turn(RepoId(req.client), req.client):
        try:
            document = await asyncio.to_thread(_checked, asked.query)
        except GraphQLError as error:
            return {"errors": [_shown(req, error)]}
        async with aclosing(Query(req)) as query:
            result: Any = execute(
                SCHEMA,
                document,
                root_value=query.root(),
                variable_values=asked.variables,
                operation_name=asked.operation_name,
                field_resolver=_resolve,
            )
            result = await result if is_awaitable(result) else result
    errors = [_shown(req, error) for error in (result.errors or ())[:ERRORS_MAX]]
    return {"data": result.data} | ({"errors": errors} if errors else {})


def _checked(text: str) -> DocumentNode:
    """Raises ``GraphQLError`` for a query that is invalid or exceeds a limit.
    Validation is last, because it costs most."""
    document = parse(text, max_tokens=TOKENS_MAX)
    cost = 0
    fragments = {
        each.name.value: each
        for each in document.definitions
        if isinstance(each, FragmentDefinitionNode)
    }

    def measure(selections: SelectionSetNode | None, depth: int, times: int) -> None:
        nonlocal cost
        for each in selections.selections if selections else ():
            if depth > DEPTH_MAX:
                raise GraphQLError(
                    f"The query is nested more than {DEPTH_MAX} levels deep, counting fragments.",
                    each,
                )
            if (cost := cost + times) > COST_MAX:
                raise GraphQLError(
                    f"The query could return more than {COST_MAX} fields. "
                    "Request fewer fields or lists.",
                    each,
                )
            if isinstance(each, FieldNode):
                measure(each.selection_set, depth + 1, times * _LISTS.get(each.name.value, 1))
            elif isinstance(each, InlineFragmentNode):
                measure(each.selection_set, depth + 1, times)
            elif isinstance(each, FragmentSpreadNode) and each.name.value in fragments:
                measure(fragments[each.name.value].selection_set, depth + 1, times)

    for operation in document.definitions:
        if isinstance(operation, OperationDefinitionNode):
            measure(operation.selection_set, 1, 1)
    errors = validate(SCHEMA, document, max_errors=ERRORS_MAX)
    if errors:
        is_excluded = any(_EXCLUDED_FIELD.search(each.message) for each in errors)
        raise GraphQLError(EXCLUDED) if is_excluded else errors[0]
    return document


def _resolve(source: Json, info: "GraphQLResolveInfo[None]", **arguments: Any) -> Any:
    value = source[info.field_name]
    return value(**arguments) if callable(value) else value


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

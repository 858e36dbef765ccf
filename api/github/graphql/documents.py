"""Parses and validates a query, and checks what can be known of its size before it runs."""

import re
from pathlib import Path

from graphql import (
    DocumentNode,
    FieldNode,
    FragmentDefinitionNode,
    FragmentSpreadNode,
    GraphQLError,
    InlineFragmentNode,
    OperationDefinitionNode,
    SelectionSetNode,
    build_schema,
    parse,
    validate,
)

from api.github.root import EXCLUDED

TOKENS_MAX = 1000
DEPTH_MAX = 20
COST_MAX = 10_000
ERRORS_MAX = 10
SCHEMA = build_schema(Path(__file__).with_name("schema.graphql").read_text())

_INTROSPECTED = dict.fromkeys(("types", "fields"), 100) | dict.fromkeys(
    ("args", "inputFields", "enumValues", "directives", "interfaces", "possibleTypes"), 10
)
"""The assumed lengths of the lists that graphql-core fills at once.
``Work`` counts the items of all other lists as they are returned."""
_EXCLUDED_NAME = re.compile(r"(?i)issue(?!comment|count|order)|label|milestone|assign")


def checked(text: str) -> DocumentNode:
    """Raises ``GraphQLError`` for a query that is invalid or exceeds a limit.
    Validation is last, because it costs most."""
    document = parse(text, max_tokens=TOKENS_MAX)
    _check_size(document)
    errors = validate(SCHEMA, document, max_errors=ERRORS_MAX)
    if errors:
        complaints = (each.message.partition("Did you mean")[0] for each in errors)
        raise GraphQLError(EXCLUDED) if any(map(_EXCLUDED_NAME.search, complaints)) else errors[0]
    return document


def _check_size(document: DocumentNode) -> None:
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
            cost += times
            if cost > COST_MAX:
                raise GraphQLError(
                    f"The query could return more than {COST_MAX} fields. "
                    "Request fewer fields or lists.",
                    each,
                )
            if isinstance(each, FieldNode):
                length = _INTROSPECTED.get(each.name.value, 1)
                measure(each.selection_set, depth + 1, times * length)
            elif isinstance(each, InlineFragmentNode):
                measure(each.selection_set, depth + 1, times)
            elif isinstance(each, FragmentSpreadNode) and each.name.value in fragments:
                measure(fragments[each.name.value].selection_set, depth + 1, times)

    for operation in document.definitions:
        if isinstance(operation, OperationDefinitionNode):
            measure(operation.selection_set, 1, 1)

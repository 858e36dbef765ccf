"""Resolves one field at a time, and counts all that goes into the answer.

graphql-core would start a task for every field that waits, and would go on after an error. Here a
query has no tasks of its own, so it ends at its first excess, and any field can be a pause.
"""

from collections.abc import Awaitable, Iterable
from typing import Any, override

import msgspec
from graphql import (
    Executor,
    GraphQLError,
    GraphQLList,
    GraphQLObjectType,
    GraphQLOutputType,
    GraphQLResolveInfo,
    OperationType,
    is_non_null_type,
)
from graphql.execution.collect_fields import FieldDetailsList, GroupedFieldSet
from graphql.pyutils import Path, is_awaitable

from api.github.graphql.documents import ERRORS_MAX
from api.github.graphql.work import LimitExceeded, Work
from node.service.github.values import Json

_PUNCTUATION_BYTES = len('"":,')


class SerialExecutor(Executor[None]):
    """Its context is the ``Work``. A query raises ``LimitExceeded``. A mutation reports that as an
    error instead, so that the client gets the results of the earlier ones."""

    context_value: Work

    @override
    def execute_fields_serially(
        self,
        parent_type: GraphQLObjectType,
        source_value: Any,
        path: Path | None,
        grouped_field_set: GroupedFieldSet,
        position_context: None,
    ) -> Awaitable[Json]:
        assert self.operation.operation is OperationType.MUTATION
        return self._mutate(parent_type, source_value, grouped_field_set)

    async def _mutate(self, kind: GraphQLObjectType, root: Json, fields: GroupedFieldSet) -> Json:
        work = self.context_value
        results: Json = {}
        for name, details in fields.items():
            writes_before = work.writes
            try:
                results |= await self.execute_fields(kind, root, None, {name: details}, None)
            except LimitExceeded as excess:
                if work.writes > writes_before:
                    excess.message += f" The mutation {name} has already written."
                error = GraphQLError(excess.message, path=[name], original_error=excess)
                self.collected_errors.errors.insert(0, error)
                return results | {name: None}
        return results

    @override
    async def execute_fields(
        self,
        parent_type: GraphQLObjectType,
        source_value: Any,
        path: Path | None,
        grouped_field_set: GroupedFieldSet,
        position_context: None,
    ) -> Json:
        results = {}
        for name, details in grouped_field_set.items():
            await self._begin_value(len(name))
            field_path = Path(path, name, parent_type.name)
            value = self.execute_field(parent_type, source_value, details, field_path, None)
            results[name] = await self._completed(value)
        return results

    @override
    async def complete_list_value(  # type: ignore[override]
        self,
        return_type: GraphQLList[GraphQLOutputType],
        field_details_list: FieldDetailsList,
        info: GraphQLResolveInfo[Work],
        path: Path,
        result: Iterable[Any],
        position_context: None,
    ) -> list[Any]:
        values: list[Any] = []
        for index, item in enumerate(result):
            await self._begin_value(0)
            self.complete_list_item_value(
                item,
                values,
                return_type.of_type,
                field_details_list,
                info,
                path.add_key(index),
                None,
            )
            values[index] = await self._completed(values[index])
        return values

    async def _begin_value(self, name_bytes: int) -> None:
        self.context_value.spend(fields=1, size_bytes=name_bytes + _PUNCTUATION_BYTES)
        await self.context_value.pause()

    async def _completed(self, value: Any) -> Any:
        """A text counts as it is sent. Escapes can make it six times as long."""
        if is_awaitable(value):
            value = await value
        is_counted = value and isinstance(value, dict | list)
        if not is_counted:
            self.context_value.spend(size_bytes=len(msgspec.json.encode(value)))
        return value

    @override
    def handle_field_error(
        self,
        raw_error: Exception,
        return_type: GraphQLOutputType,
        field_details_list: FieldDetailsList,
        path: Path,
    ) -> None:
        """Errors that will not be shown are not located, because that reads the whole query."""
        if isinstance(raw_error, LimitExceeded):
            raise raw_error
        if len(self.collected_errors.errors) < ERRORS_MAX:
            super().handle_field_error(raw_error, return_type, field_details_list, path)
        elif is_non_null_type(return_type):
            raise GraphQLError("This error is not shown.", path=path.as_list())

"""Builds GraphQL's objects from REST's, and its pages of lists."""

from collections.abc import Callable, Mapping
from typing import Any

from api.problems import problem
from node.service.github.values import Json

PAGE_MAX = 100

Resolvers = Mapping[str, Callable[..., Any]]
"""The keys have the form ``Type.field``."""


def pairs(names: str) -> list[tuple[str, str]]:
    """Splits space-separated ``graphqlName:rest_name`` pairs. One name stands for both."""
    return [(each.partition(":")[0], each.rpartition(":")[2]) for each in names.split()]


def renamed(shown: Json, names: str) -> Json:
    """Copies the fields of a REST object. ``names`` is as in ``pairs``."""
    return {field: shown[name] for field, name in pairs(names)}


def window(first: int | None, after: str | None) -> slice:
    """Returns the requested part of a list. A cursor is the number of items on earlier pages."""
    size = PAGE_MAX if first is None else first
    if not 0 <= size <= PAGE_MAX or (after and not (after.isdecimal() and len(after) < 10)):
        raise problem(
            "invalid-request",
            f"Invalid page: `first` must be 0 to {PAGE_MAX}, and `after` must be an endCursor.",
        )
    start = int(after or 0)
    return slice(start, start + size)


def window_in(
    total: int, first: int | None = None, after: str | None = None, last: int | None = None
) -> slice:
    """Like ``window``, for a list whose length is known, so that its end can be requested too."""
    if last is None:
        return window(first, after)
    if first is not None or after:
        raise problem("invalid-request", "Invalid page: `last` excludes `first` and `after`.")
    return slice(max(total - window(last, None).stop, 0), total)


def connection(nodes: list[Json], start: int, has_more: bool, cursor: str = "") -> Json:
    end = cursor or (str(start + len(nodes)) if nodes else None)
    return {
        "nodes": nodes,
        "edges": [{"node": each} for each in nodes],
        "pageInfo": {"hasNextPage": has_more, "endCursor": end},
    }


def page_of(items: list[Json], **page: Any) -> Json:
    """Returns a page of a complete list."""
    part = window_in(len(items), **page)
    return connection(items[part], part.start, part.stop < len(items)) | {"totalCount": len(items)}

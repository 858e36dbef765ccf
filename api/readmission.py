"""Authorizes a read again once it has its data.

A read may wait for a majority, at a node whose access records are as old as they may be. It then
finds changes that were made after a revocation. The second check uses the node's own records, so it
asks no peer unless they have become too old.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

from fastapi import Request
from starlette.types import Scope

_KEY = "admit"


def remember_admission(scope: Scope, admit: Callable[[], Awaitable[object]]) -> None:
    scope.setdefault("state", {})[_KEY] = admit


async def admit_again(scope: Scope) -> None:
    """Repeats the check that has admitted the request, if any. Raises ``AccessRefused``."""
    if admit := scope.get("state", {}).get(_KEY):
        await admit()


async def admit_before_answer(request: Request) -> AsyncIterator[None]:
    """A dependency of every REST route. Writes are checked when they are submitted instead."""
    yield
    if request.method == "GET":
        await admit_again(request.scope)

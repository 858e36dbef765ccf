"""Authorizes a read again once it has its data.

A read may wait for a majority, at a node whose access records are as old as they may be. It then
finds changes that were made after a revocation. The second check uses the node's own records, so it
asks no peer unless they have become too old.
"""

from collections.abc import Awaitable, Callable

from starlette.types import Scope

_KEY = "admit"


def remember_admission(scope: Scope, admit: Callable[[], Awaitable[object]]) -> None:
    scope.setdefault("state", {})[_KEY] = admit


async def admit_again(scope: Scope) -> None:
    """Repeats the check that has admitted the request, if any. Raises ``AccessRefused``."""
    if admit := scope.get("state", {}).get(_KEY):
        await admit()

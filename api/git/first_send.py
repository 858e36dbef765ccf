"""Tells whether the POST of a push is certainly not a repeat (D1).

git sends the POST on the connection that has just served its advertisement, and curl sends a repeat on a new connection. A
proxy shares its connections among clients and requests, so its connections prove nothing.
"""

from collections.abc import Mapping

from starlette.types import Scope

from api.server.connection import SHARED

FIRST_SEND = "first_send"
"""The verdict in a request's ``state``. The node that the client contacted passes it on with a forwarded request."""

_ADVERTISED = "advertised"
_PROXY_HEADERS = (b"x-forwarded-for", b"x-forwarded-proto", b"x-real-ip", b"forwarded", b"via")
_PROBE_LENGTH = b"4"
"""Before a large push, git sends a POST that holds only a flush packet."""


def expect_push(scope: Scope, repository: str) -> None:
    """Notes on the connection that it serves the advertisement for a push."""
    headers = dict(scope["headers"])
    if not is_proxied(headers):
        scope.get("state", {}).get(SHARED, {})[_ADVERTISED] = repository, headers.get(b"authorization")


def is_first_send(scope: Scope, repository: str) -> bool:
    """Whether this POST is the first since its connection served the advertisement. Later calls return the same verdict."""
    state, headers = scope.setdefault("state", {}), dict(scope["headers"])
    if FIRST_SEND not in state:
        shared = state.get(SHARED, {})
        state[FIRST_SEND] = shared.get(_ADVERTISED) == (repository, headers.get(b"authorization"))
        if headers.get(b"content-length") != _PROBE_LENGTH:
            shared.pop(_ADVERTISED, None)
    return bool(state[FIRST_SEND])


def is_proxied(headers: Mapping[bytes, bytes]) -> bool:
    return any(name in headers for name in _PROXY_HEADERS)

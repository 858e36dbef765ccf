"""Sends a write through the REST API. The exit code reports the outcome:

0   committed
4   aborted: the write certainly had no effect, so try again
5   unknown: the write is still being settled, or the node did not answer
"""

import secrets
from typing import Any

from node.command.client import TIMEOUT_S, NodeAnswer, NodeSilent, refuse, request
from node.command.cluster.transactions import command_for
from node.command.output import CommandError, Exit

GATEWAY_ERRORS = (502, 504)
"""A proxy or a forwarding node sends these if it has passed a request on and got no answer. The request may take effect."""


def write(
    url: str,
    method: str,
    path: str,
    body: dict[str, Any] | None = None,
    *,
    check_with: str,
    timeout_s: float = TIMEOUT_S,
    key: str = "",
) -> NodeAnswer:
    """Sends a write. If the node does not answer, the error tells the user to run ``check_with`` to learn the outcome.

    The idempotency key makes the request harmless if a proxy repeats it.
    """
    try:
        return request(
            url, method, path, body=body, headers={"Idempotency-Key": key or secrets.token_hex(16)}, timeout_s=timeout_s
        )
    except NodeSilent as error:
        if not error.sent:
            raise CommandError(str(error), Exit.UNAVAILABLE) from error
        raise CommandError(f"outcome unknown: {error}; check with: {check_with}", Exit.UNKNOWN) from error


def settled(answer: NodeAnswer, failed: str) -> dict[str, Any]:
    """Returns the response body if the write was committed. Raises ``CommandError`` for any other outcome."""
    body: dict[str, Any] = answer.body if isinstance(answer.body, dict) else {}
    if answer.status == 202:
        command = command_for(answer.location or str(body.get("transaction_id")))
        raise CommandError(f"outcome unknown, the write is still being settled; check with: {command}", Exit.UNKNOWN)
    if answer.status in GATEWAY_ERRORS:
        raise CommandError(f"outcome unknown: {answer.reason}", Exit.UNKNOWN)
    if not answer.ok:
        raise refuse(answer, failed)
    return body

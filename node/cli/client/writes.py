"""Sends a write through the REST API. The exit code reports the outcome:

0   committed
4   aborted: the write certainly had no effect, so try again
5   unknown: the write is still being settled, or the node did not answer
"""

import secrets
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.repeats import Repeats
from node.cli.client.rest import (
    TIMEOUT_S,
    NodeAnswer,
    NodeSilent,
    get,
    has_quorum,
    refuse,
    request,
)
from node.cli.client.transactions import command_for
from node.common.answers.common import Noted
from node.common.answers.history import TransactionState
from node.common.answers.outcomes import Unsettled

LOOKUP_S = 10.0
"""How long a write looks up an unknown outcome.
It is short, because the node has already waited for slow voters."""
POLL_S = 1.0
REDONE_MAX = 20

Ask = Callable[[str], None]
"""Asks the user a question, and raises ``CommandError`` unless they agree."""
_ASKING = threading.Lock()
"""An import of several repositories asks one question at a time."""


class Outdated(CommandError):
    """A write was refused, because what it was based on has changed."""


def write(
    url: str,
    method: str,
    path: str,
    body: dict[str, Any] | None = None,
    *,
    check_with: str,
    timeout_s: float = TIMEOUT_S,
    key: str = "",
    if_committed: dict[str, Any] | None = None,
    basis: str = "",
    consent: Ask | None = None,
) -> NodeAnswer:
    """Sends a write. If the node does not answer, the error tells the user to run ``check_with`` to
    learn the outcome.

    An unknown outcome is looked up, and the write is repeated if it was aborted. If it was
    committed, ``if_committed`` stands in for the body of the answer. Without that, the answer stays
    202, unless the write is the creation of an empty repository. There the idempotency key yields
    the original answer, so that request is also repeated if its answer was lost.

    If the node refuses to reuse a name, ``consent`` is asked, and the write is repeated.

    Raises ``Outdated`` if the write has a ``basis`` (``node/records/access/basis.py``) that no
    longer holds.
    """
    headers = {"Idempotency-Key": key or secrets.token_hex(16)} | (
        {"If-Match": f'"{basis}"'} if basis else {}
    )
    is_keyed = (method, path) == ("POST", "/repos") and "from" not in (body or {})
    has_hope = partial(has_quorum, url)
    repeats = Repeats(has_hope)
    doubt = None
    while True:
        try:
            answer = request(url, method, path, body=body, headers=headers, timeout_s=timeout_s)
        except NodeSilent as error:
            if not (error.sent or doubt):
                raise CommandError(str(error), Exit.UNAVAILABLE) from error
            doubt = CommandError(
                f"outcome unknown: {error}; check with: {check_with}", Exit.UNKNOWN
            )
            if is_keyed and not error.timed_out and repeats.again(str(error)):
                continue
            raise doubt from error
        if is_keyed and answer.is_gateway_error and repeats.again(answer.reason):
            doubt = CommandError(f"outcome unknown: {answer.reason}", Exit.UNKNOWN)
            continue
        if consent and answer.problem.get("type") == "/problems/name-used":
            reason = answer.problem.get("reason", "")
            with _ASKING:
                consent(f"{reason[:1].upper()}{reason[1:]}. Use the name anyway?")
            consent = None
            path += f"{'&' if '?' in path else '?'}reuse_name=true"
            continue
        if basis and answer.status == 412:
            raise Outdated(answer.reason)
        # This refusal says nothing about the earlier attempt.
        if doubt and answer.status in (429, 503):
            raise doubt
        outcome = (
            outcome_at(url, answer.location, LOOKUP_S, has_hope)
            if answer.status == 202 and answer.location
            else ""
        )
        if outcome == "committed" and if_committed is not None:
            return NodeAnswer(200, if_committed)
        if outcome == "committed" and is_keyed:
            doubt = _still_unknown(answer)
        elif outcome != "aborted":
            return answer
        if not repeats.again(
            f"the outcome was unknown at first, and the write turns out to be {outcome}"
        ):
            return answer


def redone[Result](read_and_write: Callable[[], Result]) -> Result:
    """Starts over while the write is ``Outdated``.
    Each repeat means that another client's write has succeeded."""
    for _ in range(REDONE_MAX):
        with suppress(Outdated):
            return read_and_write()
    return read_and_write()


def outcome_at(
    url: str, address: str, limit_s: float, has_hope: Callable[[], bool] = lambda: True
) -> str:
    """Polls a transaction at the node ``url``.
    Returns ``committed``, ``aborted``, or an empty string if it stays unknown."""
    path = "/transactions/" + address.rpartition("/transactions/")[2]
    give_up_at = time.monotonic() + limit_s
    while time.monotonic() < give_up_at and has_hope():
        with suppress(NodeSilent):
            answer = get(url, path)
            outcome = answer.body_as(TransactionState).get("outcome")
            if outcome in ("committed", "aborted"):
                return outcome
            if answer.status in (401, 403, 404) or outcome in ("rejected", "outpost"):
                break
        time.sleep(POLL_S)
    return ""


def _still_unknown(answer: NodeAnswer) -> CommandError:
    command = command_for(answer.location or str(answer.body_as(Unsettled).get("transaction_id")))
    return CommandError(
        f"outcome unknown, the write is still being settled; check with: {command}", Exit.UNKNOWN
    )


def show_notes(body: Noted, reporter: Reporter) -> Noted:
    """Reports what a committed write has meant for a wiki, and returns it as a field for
    ``--json``."""
    for note in body.get("notes", ()):
        reporter.warning(note)
    return {"notes": body["notes"]} if "notes" in body else {}


def settled[Body: Mapping[str, object]](answer: NodeAnswer, failed: str, shape: type[Body]) -> Body:
    """Returns the response body if the write was committed.
    Raises ``CommandError`` for any other outcome."""
    if answer.status == 202:
        raise _still_unknown(answer)
    if answer.is_gateway_error:
        raise CommandError(f"outcome unknown: {answer.reason}", Exit.UNKNOWN)
    if not answer.ok:
        raise refuse(answer, failed)
    return answer.body_as(shape)

"""Turns the objects that a worker has built into an ordinary push."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from api.addresses import transaction_path
from api.freshness import position_headers
from api.git.exchange import take_txn
from api.github.request import ApiRequest
from api.problems import Problem, ProblemType, problem
from api.rest.outcomes import note, raise_aborted
from api.shared.pushes import as_problems, chunks, explained, first_rejection
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import check_writable_ref
from node.protocol.model.reasons import Reason
from node.service.records.notes import notes_of
from node.service.workers.objects.calls import CallResult
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput

TRIES = 12
PAUSE_S = 0.01
"""Each node serializes its writes to a ref.
A write that loses a race with another node is rebuilt after a random pause."""
NOTES_HEADER = "X-Gitquorum-Notes"
"""Says what a change has meant for a wiki or a rule, because GitHub's answers have no field for
that."""

UNKNOWN = ProblemType(
    "outcome-unknown", 504, "Outcome unknown", "The write may have happened: see transaction_url."
)
"""Replaces the native API's 202 for an unknown outcome, because GitHub's clients would treat a 202
as success."""

_STALE = (
    Reason.REF_MOVED,
    Reason.REF_EXISTS,
    Reason.REF_ABSENT,
    Reason.HEAD_MOVED,
    Reason.SEARCH_OUTDATED,
)

Build = Callable[[RefName, str], Awaitable[CallResult]]
"""Takes a ref and its current value, which is empty for a missing ref.
Returns the new value in ``CallResult.oid``."""


def branch_ref(name: str | None) -> RefName | None:
    return check_writable_ref(f"refs/heads/{name.removeprefix('refs/heads/')}") if name else None


async def update_ref(
    req: ApiRequest, ref: RefName | None, build: Build, key: Callable[[], str | None] = lambda: None
) -> tuple[CallResult, Outcome | None]:
    """Updates ``ref`` (or the default branch) by compare-and-set.
    The outcome is ``None`` if the ref is already up to date.
    With a ``key``, ``build`` must search for it up to the version of ``req.register``."""
    repository = await req.target()
    async with req.backend.turns.turn(f"{repository.key} {ref}", req.client):
        for attempt in range(1, TRIES + 1):
            await req.read_repository()
            name = ref or req.register.head
            found = req.register.refs.get(name)
            old = found.oid if found else ""
            result = await build(name, old)
            if result.oid == old:
                return result, None

            command = Command(name, Oid(old or ZERO_OID), Oid(result.oid or ZERO_OID))
            outcome = await _push(req, [command], result, key())
            if outcome.kind is not OutcomeKind.REJECTED:
                return result, outcome
            await asyncio.sleep(random.uniform(0, attempt * PAUSE_S))
    raise problem(
        "conflict",
        f"Cannot update {name}: it changed during {TRIES} attempts. Nothing was written: "
        "try again.",
    )


async def write_ref(req: ApiRequest, ref: RefName | None, build: Build) -> CallResult:
    """Updates a ref, and raises unless the write is committed."""
    result, outcome = await update_ref(req, ref, build)
    require_committed(req, outcome)
    return result


async def store(req: ApiRequest, result: CallResult) -> None:
    """Stores objects on a quorum without moving a ref."""
    outcome = await _push(req, [], result, key=None)
    require_committed(req, outcome)


def require_committed(req: ApiRequest, outcome: Outcome | None) -> None:
    if outcome is None:
        return
    note(req.request, outcome)
    match outcome.kind:
        case OutcomeKind.COMMITTED:
            req.headers |= position_headers(outcome.position)
            notes = notes_of(outcome)
            if notes:
                earlier = req.headers.get(NOTES_HEADER)
                req.headers[NOTES_HEADER] = ". ".join(filter(None, (earlier, *notes)))
        case OutcomeKind.UNKNOWN:
            url = req.site_url + transaction_path(outcome)
            raise Problem(UNKNOWN, fields={"transaction_id": outcome.txn, "transaction_url": url})
        case OutcomeKind.ABORTED:
            raise_aborted(outcome)
        case OutcomeKind.REJECTED:
            raise problem("push-refused", f"Refused: {outcome.reason}.")


async def _push(
    req: ApiRequest, commands: Sequence[Command], result: CallResult, key: str | None
) -> Outcome:
    """Pushes the objects.
    Returns a rejected outcome only if the caller's read is outdated. Other rejections raise
    ``Problem``."""
    pack = chunks(result.pack or EMPTY_PACK)
    stores = None if commands else Oid(result.oid)
    output = HookOutput()
    with as_problems():
        name = await req.target()
        txn = take_txn(req.request.scope)
        request = PushRequest(name, commands, pack, say=output.add, key=key, stores=stores, txn=txn)
        if key:
            request = replace(request, searched_to=req.register.position.version)
        outcome = await req.service.pushes.push(request, req.by)

    if outcome.kind is OutcomeKind.REJECTED:
        ref, _ = first_rejection(outcome)
        if outcome.code_of(ref) not in _STALE:
            raise problem("push-refused", explained(outcome, output))
    return outcome

"""Serves a push: reads its commands, passes them and the pack to the node, and reports the outcome.

The node decides everything (``node/service/write/push.py``). dulwich's own receive-pack handler
must not be used: it says "ok" for updates whose compare-and-swap failed, and has no quarantine.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from http import HTTPStatus
from time import monotonic
from typing import NamedTuple

from api.git.body import ClientGone
from api.git.budget import Budget, Share
from api.git.exchange import GitExchange
from api.git.pkt import FLUSH_PKT, TooManyBytes, pkt
from api.git.problems import FAILURES
from api.git.proposals import instead_of_push, propose
from api.git.pull_hints import hints
from api.git.push_parser import BadPushRequest, CommandList, PushRequestParser
from api.git.report_status import LimitExceeded, remark, report, unknown_notice
from api.git.side_band import RESULT, SideBand
from api.git.unadvertised_refs import (
    Translated,
    may_name_withheld_ref,
    needs_translation,
    translate,
)
from api.outpost_routing import region_of
from api.problems import Problem
from api.request_log import RequestLogEntry, RequestResult
from node.common.ports.errors import (
    DiskRefused,
    NodeError,
    PackRefused,
    PackTooLarge,
    PreReceiveFailed,
    RepositoryAbsent,
)
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import TxnId
from node.protocol.model.names import (
    IMPORTED_PUSH_KEY_PREFIX,
    IMPORTED_REFS_OPTION,
    RESTORED_PUSH_KEY_PREFIX,
    RESTORED_REFS_OPTION,
    RepositoryName,
)
from node.protocol.model.outpost_refs import RECOVERED_PREFIX
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.rules import AccessRefused, Credential, Right, Ruling
from node.service.facade import Service
from node.service.read.reads import Consistency
from node.service.write.client_wait import ClientLeft
from node.service.write.command import Arrival, Command, PushRequest, is_for_proposal
from node.service.write.repeats import digest_of_client, key_of

SKIP_BYTES_MAX = 256 * 1024
SKIP_S = 2.0
"""Limits on discarding the unread request body.
They apply when a push is refused or needs no pack."""

LINGER_S = 600.0
"""How long the rest of a large body is drained after the report, because git sends its whole pack
before it starts to read."""
LINGER_BYTES = 1024**4
"""The drain limit is effectively infinite, so that even a client far above ``pack_bytes_max`` sees
why its push failed."""

RESTORED_BYTES_MAX = 1024**4
"""The limit on the body of a push that claims to be a restore's. Unless it is one, the store still
refuses the pack at ``pack_bytes_max``."""

USE_IMPORT = (
    "send it in pieces with: gitquorum repo import --update PATH OWNER/REPO, which copies all refs "
    "of PATH and its default branch, so use a clone without private branches or stashes"
)

_NOTHING_TO_WRITE = Outcome(OutcomeKind.COMMITTED, TxnId(""), sent=False)
"""The outcome if the repository already has every pushed value. No transaction is needed then."""

_RESULTS: Mapping[OutcomeKind, RequestResult] = {
    OutcomeKind.REJECTED: "refused",
    OutcomeKind.ABORTED: "failed",
    OutcomeKind.UNKNOWN: "unknown",
}


class _Result(NamedTuple):
    outcome: Outcome | NodeError
    written_as: Mapping[str, str | None] = frozendict()
    """See ``Translated``."""
    hint: str = ""


async def receive_pack(
    exchange: GitExchange,
    service: Service,
    budget: Budget,
    name: RepositoryName,
    by: Credential,
) -> None:
    """Answers ``POST …/git-receive-pack`` for a repository that exists."""
    config = exchange.config
    bytes_max = config.push_commands_bytes_max + config.pack_bytes_max
    if exchange.claims_restore:
        bytes_max = RESTORED_BYTES_MAX
    pieces = exchange.body.pieces(bytes_max, "the pack", USE_IMPORT)
    with Share(budget, config.push_commands_bytes_max, exchange.client) as share:
        async with aclosing(pieces):
            request, head = await read_commands(pieces, config.push_commands_bytes_max, share)
            if not request.commands:  # git's probe before a large push
                exchange.log_entry.route = "refs"
                await exchange.body.skip(SKIP_BYTES_MAX, SKIP_S)
                await exchange.answer(HTTPStatus.OK, RESULT, b"")
                return
            await answer_push(exchange, service, name, by, request, head, pieces)


async def answer_repeat(
    exchange: GitExchange,
    service: Service,
    budget: Budget,
    name: RepositoryName,
    by: Credential,
) -> bool:
    """Answers a client that may no longer push, if its request repeats a committed push.
    Returns whether it did."""
    config = exchange.config
    with Share(budget, config.push_commands_bytes_max, exchange.client) as share:
        outcome = None
        bytes_max = config.push_commands_bytes_max + config.pack_bytes_max
        with suppress(*FAILURES):
            async with aclosing(exchange.body.pieces(bytes_max, "the pack")) as pieces:
                request, _ = await read_commands(pieces, config.push_commands_bytes_max, share)
            # The client may have been an admin when it first sent the push.
            for is_import in {False, IMPORTED_REFS_OPTION in request.options}:
                arrival = _arrival(exchange, name, by, request, is_import=is_import)
                outcome = outcome or await service.writes.repeats.committed(arrival)
        if outcome is not None:
            band = SideBand(exchange, enabled=request.side_band, quiet=request.quiet)
            await _answer(exchange, name, request, band, outcome, written_as={})
    return outcome is not None


async def answer_push(
    exchange: GitExchange,
    service: Service,
    name: RepositoryName,
    by: Credential,
    request: CommandList,
    head: bytes,
    pieces: AsyncIterator[bytes],
) -> None:
    """Runs the push and sends the report.
    ``head`` is the part of the pack already read, and ``pieces`` is the rest."""
    band = SideBand(exchange, enabled=request.side_band, quiet=request.quiet)
    pack = _pack(exchange, request, head, pieces, band)
    outcome, written_as, hint = await _push(exchange, service, name, by, request, pack, band)
    if not hint and exchange.config.pages and request.side_band and isinstance(outcome, Outcome):
        hint = await hints(service, name, by, request.commands, outcome, exchange.site_url)
    await _answer(exchange, name, request, band, outcome, written_as, hint)


async def _answer(
    exchange: GitExchange,
    name: RepositoryName,
    request: CommandList,
    band: SideBand,
    outcome: Outcome | NodeError,
    written_as: Mapping[str, str | None],
    hint: str = "",
) -> None:
    _note(exchange.log_entry, outcome)
    if not exchange.body.ended:
        await exchange.body.skip(SKIP_BYTES_MAX, SKIP_S)
        exchange.linger = (LINGER_BYTES, LINGER_S)

    url = exchange.site_url
    notice = ""
    if request.side_band and request.shows_missing_status:
        notice = unknown_notice(outcome, url)
    said = report(
        request.commands,
        outcome,
        atomic=request.atomic,
        url=url,
        written_as=written_as,
        omit_unknown=bool(notice),
    )

    result = f"gitquorum: {notice}" if notice else remark(outcome, region_of(name))
    lines = (
        _missing(request.commands, written_as),
        result,
        _renamed(outcome, written_as),
        exchange.warning,
        exchange.moved,
        hint,
    )
    remarks = "\n".join(filter(None, lines))
    await band.finish(said if request.wants_report else b"", remarks)


async def refuse_oversized(exchange: GitExchange, what: Problem) -> None:
    """Refuses a push on the error side-band. git would hide an HTTP error's text, and a push report
    must list every ref."""
    exchange.log_entry.refuse(what)
    exchange.linger = (LINGER_BYTES, LINGER_S)
    error = pkt(f"\x03nothing was written: {what.detail}\n".encode())
    await exchange.answer(HTTPStatus.OK, RESULT, error + FLUSH_PKT)


async def read_commands(
    pieces: AsyncIterator[bytes], bytes_max: int, share: Share
) -> tuple[CommandList, bytes]:
    """Reads the push commands.
    Also returns any pack bytes that were read along with the commands."""
    parser = PushRequestParser(bytes_max)
    try:
        async for piece in pieces:
            request = parser.feed(piece)
            if request:
                share.complete()
                return request, parser.rest()
            await share.charge(len(piece))
    except TooManyBytes:
        raise TooManyBytes(
            f"the list of refs exceeds {bytes_max} bytes: push fewer refs at a time"
        ) from None
    raise BadPushRequest("the request ends in the middle of its commands")


async def _pack(
    exchange: GitExchange,
    request: CommandList,
    head: bytes,
    pieces: AsyncIterator[bytes],
    band: SideBand,
) -> AsyncIterator[bytes]:
    """Yields the pack that follows the commands.
    Afterwards it starts sending keepalives, because the client is waiting."""
    if request.sends_pack:
        yield head
        async for piece in pieces:
            yield piece
    else:
        await exchange.body.skip(SKIP_BYTES_MAX, SKIP_S)
        yield EMPTY_PACK
    exchange.log_entry.began_at = monotonic()
    band.keep_alive()


async def _push(
    exchange: GitExchange,
    service: Service,
    name: RepositoryName,
    by: Credential,
    request: CommandList,
    pack: AsyncIterator[bytes],
    band: SideBand,
) -> _Result:
    """If the response has not started, most errors are raised. For stock git they are always
    returned, because stock git hides the text of an HTTP error."""
    commands: Sequence[Command] = request.commands
    written_as: Mapping[str, str | None] = {}
    is_proposal = is_for_proposal(commands)
    repeats = service.writes.repeats
    is_import = await _is_import(service, name, by, request)
    arrival = _arrival(exchange, name, by, request, is_import=is_import)
    try:
        if request.refusal:
            return _Result(LimitExceeded(request.refusal))

        if not is_proposal and await _must_translate(service, name, by, commands):
            try:
                async with repeats.receiving(arrival):
                    commands, written_as = await _translated(exchange, service, name, commands)
            except NodeError as error:
                if not exchange.may_be_repeat:
                    raise
                return _Result(await repeats.after_error(arrival, error))
            if not commands:
                return _Result(_NOTHING_TO_WRITE, written_as)
            arrival = replace(arrival, commands=commands)

        push = PushRequest(
            name,
            commands,
            pack,
            atomic=request.atomic,
            shallow=request.shallow,
            options=request.options,
            progress=band.progress,
            say=band.send_message,
            wait=band.wait,
            key=arrival.key,
            arrival=arrival if exchange.may_be_repeat else None,
            txn=exchange.txn,
        )
        if is_proposal:
            site_url = exchange.site_url if exchange.config.pages else ""
            outcome, hint = await propose(service, push, by, site_url)
        else:
            outcome, hint = await service.pushes.push(push, by), ""
    except ClientLeft:
        raise ClientGone(
            "the client hung up while its push was waiting; nothing was written"
        ) from None
    except PackTooLarge as error:
        return _Result(error if is_proposal else PackRefused(f"{error}; {USE_IMPORT}"))
    except (PackRefused, DiskRefused, PreReceiveFailed) as error:
        return _Result(error)
    except NodeError as error:
        if not (exchange.started or exchange.stock_git):
            raise
        instead = instead_of_push(service, name, by, commands, error)
        return _Result(instead.outcome, hint=instead.hint) if instead else _Result(error)
    finally:
        await band.close()

    exchange.position = outcome.position or exchange.position
    return _Result(outcome, written_as, hint)


async def _must_translate(
    service: Service, name: RepositoryName, by: Credential, commands: Sequence[Command]
) -> bool:
    """A translation may answer the push by itself, so it needs the right to write."""
    if not (any(map(needs_translation, commands)) or await _is_withheld(service, name, commands)):
        return False
    await service.access.require(by, Right.WRITE, name.key)
    return True


async def _is_withheld(service: Service, name: RepositoryName, commands: Sequence[Command]) -> bool:
    """Whether a command names a withheld ref. The read is local, so that a new tag costs no round
    trip. A node that lags, or cannot read, leaves the decision to the push itself."""
    refs = [command.ref for command in commands if may_name_withheld_ref(command)]
    if not refs:
        return False
    try:
        register = await service.reads.read(name, Consistency.LOCAL)
    except NodeError:
        return False
    return any(map(ShownRefs(service.access.state, register).withholds, refs))


async def _translated(
    exchange: GitExchange, service: Service, name: RepositoryName, commands: Sequence[Command]
) -> Translated:
    register = await service.reads.read(name, Consistency.LINEARIZABLE, client=exchange.client)
    return await asyncio.to_thread(translate, commands, ShownRefs(service.access.state, register))


async def _is_import(
    service: Service, name: RepositoryName, by: Credential, request: CommandList
) -> bool:
    """A writer may import refs too, but that counts as an ordinary push."""
    if IMPORTED_REFS_OPTION not in request.options:
        return False
    decision = await service.access.decide(by, Right.ADMIN, name.key)
    return decision.answer is Ruling.ALLOWED


def _arrival(
    exchange: GitExchange,
    name: RepositoryName,
    by: Credential,
    request: CommandList,
    *,
    is_import: bool,
) -> Arrival:
    """The key covers the commands before their translation, which depends on the refs."""
    client = digest_of_client(by)
    key = key_of(client, request.commands, (*sorted(request.capabilities), b"", *request.options))
    # These prefixes silence webhooks and pause mirrors, which no proposer may do.
    options = () if is_for_proposal(request.commands) else request.options
    if RESTORED_REFS_OPTION in options:
        key = RESTORED_PUSH_KEY_PREFIX + key
    elif is_import and IMPORTED_REFS_OPTION in options:
        key = IMPORTED_PUSH_KEY_PREFIX + key
    return Arrival(name, request.commands, client, key, exchange.resends)


def _missing(commands: Sequence[Command], written_as: Mapping[str, str | None]) -> str:
    """Returns git's warning if the client deletes a ref that does not exist.
    Otherwise returns an empty string."""
    deletes_missing = any(command.deletes and command.ref in written_as for command in commands)
    return "warning: deleting a non-existent ref" if deletes_missing else ""


def _renamed(outcome: Outcome | NodeError, written_as: Mapping[str, str | None]) -> str:
    """Returns a notice for the user if conflict refs were stored under new names.
    Otherwise returns an empty string."""
    if not isinstance(outcome, Outcome) or outcome.kind is not OutcomeKind.COMMITTED:
        return ""
    copies = {copy for copy in written_as.values() if copy}
    rejected = {ref for ref, _ in outcome.rejections}
    if copies <= rejected:
        return ""
    return (
        f"gitquorum: conflict refs that this repository lacked are stored below {RECOVERED_PREFIX}"
    )


def _note(log_entry: RequestLogEntry, outcome: Outcome | NodeError) -> None:
    """Records the reported outcome in the request log (W1).
    A push counts as ok if any of its refs was written."""
    log_entry.answered_at = monotonic()
    match outcome:
        case Outcome():
            log_entry.transaction = outcome.txn
            if outcome.kind is not OutcomeKind.COMMITTED:
                first_rejection = next((reason for _, reason in outcome.rejections), "")
                log_entry.record(_RESULTS[outcome.kind], outcome.reason or first_rejection)
        case AccessRefused() if outcome.decision.answer is Ruling.UNKNOWN:
            log_entry.record("failed", str(outcome))
        case AccessRefused() | PackRefused() | LimitExceeded() | RepositoryAbsent():
            log_entry.record("refused", str(outcome))
        case _:
            log_entry.record("failed", str(outcome))

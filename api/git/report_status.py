"""Formats the result of a push for each ref. Does no I/O.

The format is "Report Status" in gitprotocol-pack(5), with git's own messages where they exist.
Version 2 of the format only adds optional lines for refs that the server has renamed, and this
server does not send such lines.
"""

from collections.abc import Mapping, Sequence

from api.addresses import transaction_path
from api.git.pkt import FLUSH_PKT, pkt
from node.common.ports.errors import Busy, NodeError, PreReceiveFailed
from node.common.text.printable import printable
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.service.write.command import Command

REASON_LENGTH_MAX = 1000

ATOMIC_FAILED = "atomic push failure"
UNPACK_FAILED = "unpacker error"
BUSY = "too busy, nothing was written"


class LimitExceeded(NodeError):
    """The request was refused before its pack was read."""


def report(
    commands: Sequence[Command],
    outcome: Outcome | NodeError,
    *,
    atomic: bool,
    url: str,
    written_as: Mapping[str, str | None] = frozendict(),
    omit_unknown: bool = False,
) -> bytes:
    """Returns the unpack status, then one line per command. If the outcome is unknown, the user is
    told to look it up at ``url``, this node's URL. ``written_as`` maps pushed refs to their stored
    names (``unadvertised_refs.py``).

    The format has only "ok" and "ng", and git prints "remote rejected" for the latter. With
    ``omit_unknown``, a ref whose outcome is unknown gets no line, so that git prints "remote
    failure". The caller must then show ``unknown_notice``."""
    match outcome:
        case Outcome():
            unpack = "ok"
            reasons = _reasons(commands, outcome, atomic=atomic, url=url)
            rejected: dict[str, str] = dict(outcome.rejections)
            for ref, copy in written_as.items():
                if copy and copy in rejected:
                    reasons[ref] = rejected[copy]
                elif copy is None and not atomic:
                    reasons[ref] = None
            notice = unknown_notice(outcome, url) if omit_unknown else ""
            if notice:
                commands = [command for command in commands if reasons[command.ref] != notice]
        case Busy():
            unpack = f"{BUSY}: {outcome}"
            reasons = {command.ref: BUSY for command in commands}
        case PreReceiveFailed() | LimitExceeded():
            unpack = "ok"
            reasons = {command.ref: str(outcome) for command in commands}
        case _:
            unpack = str(outcome)
            reasons = {command.ref: UNPACK_FAILED for command in commands}

    lines = [pkt(b"unpack " + _one_line(unpack) + b"\n")]
    lines += [_status_line(command.ref, reasons[command.ref]) for command in commands]
    return b"".join((*lines, FLUSH_PKT))


def _status_line(ref: str, reason: str | None) -> bytes:
    name = ref.encode("utf-8", "surrogateescape")
    if reason is None:
        return pkt(b"ok %b\n" % name)
    return pkt(b"ng %b %b\n" % (name, _one_line(reason)))


def _reasons(
    commands: Sequence[Command], outcome: Outcome, *, atomic: bool, url: str
) -> dict[str, str | None]:
    """Maps each ref to the reason why it was not written, or to None if it was."""
    rejected: dict[str, str] = dict(outcome.rejections)
    if outcome.kind is OutcomeKind.COMMITTED:
        others = None
    elif outcome.kind is OutcomeKind.UNKNOWN:
        # Never report "failed" for a push that may still be committed.
        others = unknown_notice(outcome, url)
    elif outcome.kind is OutcomeKind.REJECTED and atomic and rejected:
        others = ATOMIC_FAILED
    else:
        others = outcome.reason or "the push was refused"
    return {command.ref: rejected.get(command.ref, others) for command in commands}


def unknown_notice(outcome: Outcome | NodeError, url: str) -> str:
    """Tells the user how to learn an unknown outcome.
    Returns an empty string for any other outcome."""
    if not isinstance(outcome, Outcome) or outcome.kind is not OutcomeKind.UNKNOWN:
        return ""
    if not (outcome.txn and outcome.sent):  # there is nothing to look up
        return f"outcome unknown: {outcome.reason}"
    notice = (
        f"outcome unknown, transaction {outcome.txn}; it is being settled, "
        f"see {url}{transaction_path(outcome)}"
    )
    return f"{notice} ({outcome.reason})" if outcome.reason else notice


def remark(outcome: Outcome | NodeError, outpost: str = "") -> str:
    """Returns a line that tells the user how many voters committed the push, or an empty string."""
    if (
        not isinstance(outcome, Outcome)
        or outcome.kind is not OutcomeKind.COMMITTED
        or outcome.position is None
    ):
        return ""
    where = f"taken by the outpost {outpost}, not home yet: " if outpost else ""
    return (
        f"gitquorum: {where}version {outcome.position.version} committed on "
        f"{outcome.confirmed}/{outcome.voters} (quorum {outcome.quorum}) tx {outcome.txn}"
    )


def _one_line(text: str) -> bytes:
    line = " ".join(text.split())[:REASON_LENGTH_MAX]
    return printable(line).encode("utf-8", "replace") or b"refused"

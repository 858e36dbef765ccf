"""Describes the events of a test cluster, one line each, for transcripts and failures."""

from node.protocol.consensus.acceptor import (
    AcceptOp,
    AcceptorRecord,
    CommitOp,
    Op,
    PromiseOp,
    SnapshotOp,
)
from node.protocol.consensus.outcome import Outcome
from node.protocol.events import Returned
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Delegate,
    Prepare,
    Promise,
    Refused,
    TransportReply,
    TransportRequest,
    Vote,
)
from node.protocol.model.change import Change
from node.protocol.model.ids import TxnId


def names(change: Change) -> str:
    return "+".join(change.txns)


def describe_op(op: Op) -> str:
    match op:
        case CommitOp(_, change):
            return f"commit {names(change)} as version {change.position.version}"
        case SnapshotOp(_, change):
            return f"snapshot of version {change.position.version}"
        case AcceptOp(_, ballot, base, change):
            return (
                f"accept {names(change) if change else 'no change'} on version "
                f"{base.version} at {ballot}"
            )
        case PromiseOp():
            return f"promise {op.ballot}"
        case _:
            return repr(op)


def describe(message: TransportRequest | TransportReply | Delegate | Returned) -> str:
    """Describes a message in one line."""
    match message:
        case Claim():
            return f"claim {message.ballot}"
        case Prepare():
            return (
                f"prepare {names(message.change)} on version {message.change.base.version} at "
                f"{message.ballot}"
            )
        case Abort():
            return f"abort on version {message.base.version} at {message.ballot}"
        case Commit():
            return (
                f"commit version {message.position.version}, "
                f"decided at {message.certificate.ballot}"
            )
        case Promise():
            held = message.accepted
            what = "nothing"
            where = ""
            if held:
                what = names(held.change) if held.change else "no change"
                where = f" on version {held.base.version} at {held.ballot}"
            staged = ", objects here" if message.staged else ""
            return (
                f"promise {message.ballot}; committed version {message.committed.version}; "
                f"accepted {what}{where}{staged}"
            )
        case Refused():
            return f"refused {message.ballot}: promised {message.promised}" + (
                f" ({message.reason})" if message.reason else ""
            )
        case Delegate():
            return (
                f"delegation of {message.request.txn}, try {message.tries}, "
                f"for round {message.in_round}"
            )
        case Returned():
            return (
                f"delegation of {message.txn} returns "
                f"{message.outcome.kind.value if message.outcome else 'no outcome'}"
            )
        case Vote():
            what = "no change" if message.none else f"version {message.position.version}"
            reason = f" ({message.reason})" if message.reason else ""
            return f"vote {message.kind.value} for {what} at {message.ballot}{reason}"


def describe_answer(submitted: TxnId, outcome: Outcome) -> str:
    where = f" at version {outcome.position.version}" if outcome.position else ""
    count = f" on {outcome.confirmed}/{outcome.voters}" if outcome.votes else ""
    as_ = f" as {outcome.txn}" if outcome.txn != submitted else ""
    reason = f": {outcome.reason}" if outcome.reason else ""
    return f"ANSWER {submitted} {outcome.kind.value}{where}{count}{as_}{reason}"


def describe_record(record: AcceptorRecord) -> str:
    held = record.accepted
    what = "nothing"
    if held is not None:
        what = (
            f"{names(held.change) if held.change else 'no change'} on version {held.base.version} "
            f"at {held.ballot}"
        )
    doubt = ", in doubt" if record.in_doubt else ""
    return (
        f"committed version {record.committed.version}; promised {record.promised}; "
        f"accepted {what}{doubt}"
    )

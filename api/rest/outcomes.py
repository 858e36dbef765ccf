"""Translates outcomes into HTTP: 201 or 200 for committed, 503 for aborted, 202 for unknown."""

from typing import NoReturn

from fastapi import Request, Response

from api.addresses import transaction_path
from api.problems import code_field, problem
from api.request_log import log_entry_of
from api.rest.answers import answer
from node.common.answers.common import Noted
from node.common.answers.outcomes import CommittedChange, NodeVote, Unsettled
from node.protocol.consensus.outcome import Outcome, OutcomeKind, VoterReport
from node.protocol.model.ids import NodeId
from node.protocol.model.names import RepositoryName
from node.service.records.notes import notes_of


def note(request: Request, outcome: Outcome | None) -> None:
    """Associates the request's log entry and its ``traceparent`` with the outcome's transaction."""
    if outcome is not None:
        log_entry_of(request.scope).transaction = outcome.txn


def committed(name: RepositoryName, outcome: Outcome, me: NodeId) -> CommittedChange:
    nodes = outcome.committed_on
    took = origin(outcome, me)
    return {
        "repo_id": str(name),
        "replicated": outcome.quorum > 1,
        "peers_confirmed": len([node for node in nodes if node != took]),
        "quorum": outcome.quorum,
        "version": outcome.position.version if outcome.position else 0,
        "transaction_id": outcome.txn,
        "committed_on": [*nodes],
    }


def noted(outcome: Outcome | None) -> Noted:
    notes = notes_of(outcome)
    return Noted(notes=notes) if notes else Noted()


def origin(outcome: Outcome, me: NodeId) -> NodeId:
    """Returns the node that first received the request. After a retry, that may be another node."""
    requests = outcome.change.requests if outcome.change is not None else ()
    return next((request.node for request in requests if request.txn == outcome.txn), me)


def votes_of(reports: tuple[VoterReport, ...]) -> list[NodeVote]:
    return [
        NodeVote(node_id=report.node, vote=report.vote, reason=report.reason) for report in reports
    ]


def unconfirmed(name: RepositoryName, outcome: Outcome) -> Response:
    """Returns the 202 response for an unknown outcome, or raises the 503 for an aborted change."""
    if outcome.kind is OutcomeKind.UNKNOWN:
        return unsettled(name, outcome)
    raise_aborted(outcome)


def unsettled(name: RepositoryName, outcome: Outcome) -> Response:
    """Builds the 202 response for an unknown outcome.
    The change may have happened, so it is never reported as failed."""
    shown = Unsettled(
        repo_id=str(name),
        outcome="unknown",
        transaction_id=outcome.txn,
        detail=outcome.reason,
        votes=votes_of(outcome.votes),
    )
    return answer(shown, 202, {"Location": transaction_path(outcome), "Retry-After": "1"})


def raise_aborted(outcome: Outcome) -> NoReturn:
    """Raises the 503 for an aborted change.
    The change was not applied and never will be, so a retry is safe."""
    reason = outcome.reason or "quorum not reached"
    raise problem(
        "quorum-not-reached",
        f"{reason[:1].upper()}{reason[1:]}. Nothing was changed; it is safe to try again.",
        transaction_id=outcome.txn,
        quorum=outcome.quorum,
        voters=outcome.voters,
        confirmed=outcome.confirmed,
        sent=outcome.sent,
        **code_field(outcome.reason_code),
        votes=votes_of(outcome.votes),
    )

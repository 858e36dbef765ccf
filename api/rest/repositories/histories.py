"""Committed changes as JSON, in bounded pages: a page ends early if it has too many ref updates."""

from base64 import b64encode
from collections.abc import Sequence

from api.rest.answers import at
from node.common.answers.history import (
    CertificateState,
    Entry,
    HandoverState,
    HistoryAnswer,
    SignatureBy,
    Submission,
    Update,
    VoterSetState,
)
from node.common.import_source import source_in
from node.protocol.messages import HistoryEntry
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Request
from node.protocol.model.metadata_refs import shown_count, shown_updates
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register

UPDATES_PER_REQUEST_SHOWN = 1_000
UPDATES_PER_PAGE_SHOWN = 10_000
"""A page ends once it has this many ref updates.
Its last change may contain 64 requests, so the maximum is 74,000 updates."""


def history_page(register: Register, entries: Sequence[HistoryEntry]) -> HistoryAnswer:
    """Builds the response to ``GET …/history``.
    ``next`` is set if there are changes newer than the last one shown."""
    shown: list[Entry] = []
    updates = 0
    for entry in entries:
        shown.append(entry_of(entry))
        updates += sum(len(submission["updates"]) for submission in shown[-1]["requests"])
        if updates >= UPDATES_PER_PAGE_SHOWN:
            break
    more = bool(shown) and shown[-1]["version"] < register.position.version
    return HistoryAnswer(
        repo_id=register.name,
        version=register.position.version,
        changes=shown,
        next=shown[-1]["version"] if more else None,
    )


def entry_of(entry: HistoryEntry) -> Entry:
    change = entry.change
    position = change.position
    handover = change.handover
    return Entry(
        version=position.version,
        digest=position.digest,
        base_digest=change.base.digest,
        kind=change.kind.value,
        committed_at=at(entry.committed_at_ms),
        requests=[_submission(request) for request in change.requests],
        certificate=None if entry.certificate is None else _certificate(entry.certificate),
        handover=HandoverState(old=_voters(handover.old), new=_voters(handover.new))
        if handover
        else None,
    )


def _voters(voters: VoterSet) -> VoterSetState:
    return VoterSetState(
        nodes=list(voters.nodes), number=voters.number, listed=voters.nodes_version
    )


def _submission(request: Request) -> Submission:
    """Converts a request for display.
    Its ``Idempotency-Key`` is omitted, because only the sender needs the key."""
    return Submission(
        transaction_id=request.txn,
        actor=request.actor,
        node_id=request.node,
        at=at(request.at_ms),
        head=request.head,
        updates=[
            Update(
                ref=update.ref, old=update.spelled[0], new=update.spelled[1], peeled=update.peeled
            )
            for update in shown_updates(request.updates[:UPDATES_PER_REQUEST_SHOWN])
        ],
        update_count=shown_count(request),
        import_source=source_in(request.key),
    )


def _certificate(certificate: Certificate) -> CertificateState:
    return CertificateState(
        repository=certificate.repository,
        voters=certificate.voters,
        quorum=certificate.quorum,
        version=certificate.position.version,
        digest=certificate.position.digest,
        ballot=str(certificate.ballot),
        votes=[_signature(vote) for vote in certificate.votes],
        decision=_signature(certificate.decision),
    )


def _signature(vote: SignedVote) -> SignatureBy:
    return SignatureBy(
        node_id=vote.node,
        incarnation=vote.incarnation,
        signature=b64encode(vote.signature).decode(),
    )

"""``GET /transactions/{id}``: the outcome of one request, as far as any node knows it."""

from dataclasses import replace
from typing import Annotated

from fastapi import Path, Query, Request, Response

from api.authorization import ANYBODY, by, is_admin
from api.freshness import CONSISTENCY_HEADER, VERSION_MAX, position_headers
from api.problems import problem, shown_code
from api.rest.answers import answer, at
from api.rest.openapi import FRESHNESS_PROBLEMS, READ_HEADERS, documented
from api.rest.parameters import REPO_ID_NOT, REPO_ID_PATTERN, TXN_PATTERN
from api.rest.router import ServiceRoutes, route
from node.common.answers.history import Rejection, TransactionState
from node.common.answers.outcomes import TimedVote
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import Base, OutcomeKind, VoterReport
from node.protocol.model.ids import TxnId
from node.protocol.model.names import RepositoryName, check_txn_id
from node.records.access.rules import AccessRefused, Credential, Right, Ruling, right_of
from node.service.access.authorizer import Access
from node.service.facade import Service
from node.service.read.reads import Consistency

TxnPath = Annotated[
    str,
    Path(examples=["tx-01jd6w0v9k"], json_schema_extra={"pattern": TXN_PATTERN, "maxLength": 128}),
]
RepoQuery = Annotated[
    str | None,
    Query(
        description="The transaction's repository. Requires base.",
        json_schema_extra={"pattern": REPO_ID_PATTERN, "not": REPO_ID_NOT},
    ),
]
BaseQuery = Annotated[
    int | None,
    Query(
        ge=0,
        le=VERSION_MAX,
        description="The version on which it was proposed, exactly as the node reported it.",
    ),
]


class TransactionRoutes(ServiceRoutes):
    tag = "transactions"

    @route("GET", "/transactions/{transaction_id}", ANYBODY)  # rights depend on its repository
    @documented(
        "showTransaction",
        {200: TransactionState},
        ("bad-name", "transaction-absent", *FRESHNESS_PROBLEMS),
        headers=READ_HEADERS,
    )
    async def show(
        self,
        request: Request,
        transaction_id: TxnPath,
        repo: RepoQuery = None,
        base: BaseQuery = None,
    ) -> Response:
        """Show the outcome, the votes with their reasons, and the timings. With ``repo`` and
        ``base``, any node can report the outcome even if no record is left. The URL returned for an
        unknown outcome includes both parameters."""
        admin = is_admin(self._service.access, request)
        txn = check_txn_id(transaction_id)
        record = await find(self._service, by(request), txn, base_of(repo, base), admin=admin)
        if record is None:
            raise problem("transaction-absent")

        shown = state_of(record)
        access = self._service.access.state
        if right_of(access, request.state.who, record.repository) >= Right.FETCH:
            shown["name"] = access.lists.name_of(access.lists.home_id(record.repository))
        headers = {CONSISTENCY_HEADER: Consistency.LOCAL.value, **position_headers(record.position)}
        if record.outcome is OutcomeKind.COMMITTED and is_at_outpost(self._service.access, record):
            headers = {CONSISTENCY_HEADER: Consistency.LOCAL.value}
            shown["outcome"] = "outpost"
        return answer(shown, headers=headers)


def is_at_outpost(access: Access, record: TransactionRecord) -> bool:
    return access.state.lists.home_id(record.repository) != record.repository


async def find(
    service: Service, by: Credential, txn: TxnId, base: Base | None, *, admin: bool
) -> TransactionRecord | None:
    """Finds a transaction, for REST and the web UI. Returns ``None`` if it does not exist or is
    hidden from the caller. Both cases take the same steps, so a client cannot tell them apart.
    Raises the same errors as ``Outcomes.at``."""
    state = service.access.state
    if base is not None and not state.lists.get(base.repository):
        # The client has given a name in place of the ID.
        name = state.detour(base.repository) or base.repository
        base = replace(base, repository=state.lists.id_of(name))

    record = await service.outcomes.transaction(txn, by=by, earlier=admin)
    if record is None and service.outcomes.is_mistyped(txn):
        return None  # the lookup below would call it aborted, because it has never committed
    if base is not None:
        open_there = record is None or (
            record.outcome is OutcomeKind.UNKNOWN and record.repository == base.repository
        )
        if not open_there:
            return record
        found = await service.outcomes.at(txn, base, by=by)
        return _with_outcome(record, found)

    if record is None:
        await _confirm_rights(service.access, by)
        record = await service.outcomes.transaction(txn, by=by, earlier=admin, conclusive=True)
    return record


async def _confirm_rights(access: Access, by: Credential) -> None:
    """Refreshes the access records from a majority, as a side effect of ``decide``.
    Cluster admins skip the refresh."""
    decision = await access.decide(by, Right.ADMIN)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)


def base_of(repo: str | None, version: int | None) -> Base | None:
    if repo is None and version is None:
        return None
    if repo is None or version is None:
        raise problem(
            "invalid-request",
            "Give both repo and base, or neither. Copy them from the transaction's URL.",
        )
    return Base(RepositoryName.parse(repo).key, version)


def _with_outcome(
    record: TransactionRecord | None, found: TransactionRecord | None
) -> TransactionRecord | None:
    """Copies a known outcome from ``found`` into ``record``.
    ``found`` was derived from the transaction's base version."""
    if record is None or found is None or found.outcome is OutcomeKind.UNKNOWN:
        return record or found
    return replace(
        record,
        outcome=found.outcome,
        position=found.position,
        reason=found.reason,
        reason_code=found.reason_code,
        settled_by=found.settled_by,
    )


def _timed(vote: VoterReport) -> TimedVote:
    return TimedVote(
        node_id=vote.node,
        vote=vote.vote,
        reason=vote.reason,
        after_ms=vote.after_ms,
        held_ms=vote.held_ms,
        disk_ms=vote.disk_ms,
        after_decision=vote.after_decision,
    )


def state_of(record: TransactionRecord) -> TransactionState:
    ref_codes = dict(record.ref_codes or ())
    return TransactionState(
        transaction_id=record.txn,
        repo_id=record.repository,
        name=None,
        kind=record.kind,
        node_id=record.node,
        actor=record.actor,
        submitted_at=at(record.submitted_at_ms) if record.submitted_at_ms else None,
        outcome=record.outcome.value if record.outcome is not None else None,
        reason=record.reason,
        code=shown_code(record.reason_code, record.reason),
        version=record.position.version if record.position is not None else None,
        digest=record.position.digest if record.position is not None else None,
        ballot=record.ballot,
        quorum=record.quorum,
        votes=[_timed(vote) for vote in record.votes],
        rejections=[
            Rejection(ref=ref, reason=reason, code=shown_code(ref_codes.get(ref), reason))
            for ref, reason in record.rejections
        ],
        phases_ms=dict(record.phases_ms),
        retry_of=record.retry_of,
        settled_at=at(record.settled_at_ms) if record.settled_at_ms is not None else None,
        settled_by=record.settled_by,
    )

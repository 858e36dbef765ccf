"""``GET /transactions/{id}``: the outcome of one request, as far as this node or any peer knows it."""

from typing import Annotated

from fastapi import APIRouter, Depends, Path, Request, Response

from api.access import by, is_admin
from api.freshness import CONSISTENCY_HEADER, DIGEST_HEADER, VERSION_HEADER, position_headers
from api.problems import problem
from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import TXN_PATTERN, only
from api.rest.schemas import Rejection, TimedVote, TransactionState, at
from node.access.rules import Credential, Right, Ruling
from node.ports.errors import AccessRefused
from node.ports.journal import TransactionRecord
from node.ports.service import Consistency, Service
from node.protocol.names import check_txn_id
from node.protocol.outcome import VoterReport

TxnPath = Annotated[str, Path(examples=["tx-01jd6w0v9k"], json_schema_extra={"pattern": TXN_PATTERN, "maxLength": 128})]


class TransactionRoutes:
    """The route; ``router`` is what the application includes."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = APIRouter(tags=["transactions"])
        self.router.add_api_route(
            "/transactions/{transaction_id}",
            self.show,
            methods=["GET"],
            operation_id="showTransaction",
            dependencies=[Depends(only())],
            responses=documented(
                {200: TransactionState},
                ("bad-name", "transaction-absent", *READ_PROBLEMS),
                headers={200: (CONSISTENCY_HEADER, VERSION_HEADER, DIGEST_HEADER)},
            ),
        )

    async def show(self, request: Request, transaction_id: TxnPath) -> Response:
        """Outcome, votes with their reasons, and how long each phase took."""
        record = await self._service.transaction(check_txn_id(transaction_id), earlier=is_admin(self._service.access, request))
        if record is None or not await self._may_read(by(request), record):
            raise problem("transaction-absent")
        headers = {CONSISTENCY_HEADER: Consistency.LOCAL.value, **position_headers(record.position)}
        return answer(state_of(record), headers=headers)

    async def _may_read(self, credential: Credential, record: TransactionRecord) -> bool:
        """True for readers of the repository, and for the request's sender: it may have been a change of access rights."""
        decision = await self._service.access.decide(credential, Right.READ, record.repository)
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        return decision.answer is Ruling.ALLOWED or decision.who.name == record.actor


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
    return TransactionState(
        transaction_id=record.txn,
        repo_id=record.repository,
        kind=record.kind,
        node_id=record.node,
        actor=record.actor,
        submitted_at=at(record.submitted_at_ms),
        outcome=record.outcome.value if record.outcome is not None else None,
        reason=record.reason,
        version=record.position.version if record.position is not None else None,
        digest=record.position.digest if record.position is not None else None,
        ballot=record.ballot,
        quorum=record.quorum,
        votes=[_timed(vote) for vote in record.votes],
        rejections=[Rejection(ref=ref, reason=reason) for ref, reason in record.rejections],
        phases_ms=dict(record.phases_ms),
        retry_of=record.retry_of,
        settled_at=at(record.settled_at_ms) if record.settled_at_ms is not None else None,
        settled_by=record.settled_by,
    )

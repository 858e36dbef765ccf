"""``/repos/{owner}/{repo}/reviews``: how each move of a branch was reviewed."""

from math import isinf
from typing import Annotated

import msgspec
from fastapi import Query, Request, Response

from api.authorization import REPORT
from api.problems import problem
from api.rest.access.records import BeforeTime, FromTime
from api.rest.answers import answer, at, link_next, time_text
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Cursor, Name, invalid_cursor, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.reviews import MergedPaths, MergedStatus, ReviewRow, ReviewRows
from node.common.period import Period
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.times import END_MS
from node.records.pulls.records import Pull
from node.service.pulls import report
from node.service.pulls.reads import tip_of
from node.service.read.reads import Consistency

Branch = Annotated[
    str | None,
    Query(min_length=1, max_length=1024, description="The default branch, if it is omitted."),
]


class ReviewRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/reviews", REPORT)
    @documented("listReviews", {200: ReviewRows}, READ_PROBLEMS, headers=("Link",))
    async def show(
        self,
        request: Request,
        name: Name,
        branch: Branch = None,
        start: FromTime = None,
        before: BeforeTime = None,
        cursor: Cursor = None,
    ) -> Response:
        """List the moves of a branch with their reviews, and the times at which no rule required an
        approval. Only all pages together are a proof."""
        period = Period.of(start, before)
        if period.since_ms >= period.until_ms:
            raise problem("invalid-request", "from must be earlier than before.")
        position = _position(cursor)
        access = self._service.access
        client = self._client(request)
        register = await self._service.reads.read(name, Consistency.LINEARIZABLE, client=client)
        branch = (branch or register.head).removeprefix("refs/heads/")
        asked = report.Question(register, branch, period, client, access.now)
        page = await self._service.pulls.report.page(asked, position)

        following = write_cursor(msgspec.json.encode(page.next).decode()) if page.next else None
        shown = ReviewRows(
            repo_id=access.state.lists.shown(register),
            branch=branch,
            tip=tip_of(register, branch),
            rows=list(map(shown_row, page.rows)),
            next=following,
        )
        if following is None:
            return answer(shown)
        times = {"from": time_text(start), "before": time_text(before)}
        return answer(shown, headers=link_next(request, branch=branch, cursor=following, **times))


def _position(cursor: str | None) -> report.Cursor | None:
    if cursor is None:
        return None
    try:
        return msgspec.json.decode(read_cursor(cursor), type=report.Cursor)
    except msgspec.DecodeError as error:
        raise invalid_cursor() from error


def shown_row(row: report.Row) -> ReviewRow:
    pull = row.pull
    evidence = pull.evidence if pull else None
    return ReviewRow(
        finding=row.finding.value,
        at=_time(row.at_ms),
        until=_time(row.until_ms),
        version=row.version,
        old=None if row.old == ZERO_OID else row.old,
        new=None if row.new == ZERO_OID else row.new,
        by=row.by or None,
        request=pull.number if pull else None,
        title=((evidence and evidence.title) or pull.title) if pull else None,
        author=pull.author if pull else None,
        pushers=list(pull.pushers if pull else ()),
        approvers=list(evidence.approvers if evidence else ()),
        approvals_required=evidence.approvals_required if evidence else None,
        statuses=[
            MergedStatus(context=each.context, state=each.state, reporter=each.reporter)
            for each in (evidence.statuses if evidence else ())
        ],
        detail=row.detail,
        owners=[
            MergedPaths(
                owners=list(each.owners),
                paths=list(each.paths),
                path_count=each.path_count,
                approvers=list(each.approvers),
            )
            for each in (evidence.owners if evidence else ())
        ],
        asked_by=(evidence and evidence.asked_by) or None,
        tested=_tested(pull) if pull else None,
        released_by=_releaser(pull) if pull else None,
    )


def _releaser(pull: Pull) -> str | None:
    proposal = pull.proposal
    return proposal.released_by if proposal and proposal.released == pull.head_oid else None


def _tested(pull: Pull) -> str | None:
    """The evidence names the commit only after an automatic merge. A direct one judges the head."""
    if not (pull.evidence and pull.evidence.statuses):
        return None
    return pull.evidence.tested or pull.head_oid


def _time(at_ms: float | None) -> str | None:
    return None if at_ms is None or isinf(at_ms) else at(int(min(max(at_ms, 0), END_MS)))

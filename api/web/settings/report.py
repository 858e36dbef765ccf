"""The report for auditors, as a page of a repository's settings and as CSV. It has the rows of
``gitquorum repo reviews``. Only the whole report is a proof, so a part of it is never shown."""

import asyncio
import shlex
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta

from starlette.responses import Response

from api.disconnects import while_connected
from api.rest.repositories.reviews import shown_row
from api.shared.headers import GUARDS
from api.web.page_request import Page, PageRequest
from node.common.answers.reviews import ReviewRow
from node.common.period import Period
from node.records.access.rules import Report, Right
from node.records.pulls import report_rows as review_rows
from node.service.pulls.reads import tip_of
from node.service.pulls.report import Question
from node.service.read.reads import Consistency

ROWS_MAX = 20_000
WAIT_S = 50.0
"""Proxies commonly end a request after a minute."""
SHOWN = 200
"""How many findings a page shows, and how many reviewed merges."""
BRANCH_LENGTH_MAX = 1024


@dataclass(slots=True, eq=False)
class _NoReport(Exception):
    message: str
    status: int = 400
    command: str = ""


async def show(req: PageRequest) -> Page:
    fields = _fields(req)
    try:
        rows = await _rows(req, fields)
    except _NoReport as why:
        return _refused(req, fields, why)
    newest_first = rows[::-1]
    summary = review_rows.summary(fields["branch"], rows)
    findings = [row for row in newest_first if row["finding"] != review_rows.REVIEWED]
    return req.page(
        "report.html",
        "Review report",
        tab="settings",
        fields=fields,
        problem="",
        summary=summary[0].upper() + summary[1:] if findings else summary,
        findings=findings,
        reviewed=[row for row in newest_first if row["finding"] == review_rows.REVIEWED],
        SHOWN=SHOWN,
        FINDINGS=review_rows.FINDINGS,
        time_text=review_rows.time_text,
        detail=review_rows.detail,
        evidence=review_rows.evidence,
    )


async def download(req: PageRequest) -> Page | Response:
    """The byte order mark tells spreadsheets that the file is in UTF-8."""
    fields = _fields(req)
    try:
        rows = await _rows(req, fields)
    except _NoReport as why:
        return _refused(req, fields, why)
    text = await asyncio.to_thread("".join, review_rows.csv_lines(rows))
    disposition = f'attachment; filename="{req.name.name}-reviews.csv"'
    headers = {**GUARDS, "content-disposition": disposition}
    return Response(text.encode("utf-8-sig", "replace"), 200, headers, "text/csv")


def _refused(req: PageRequest, fields: dict[str, str], why: _NoReport) -> Page:
    return req.page(
        "report.html",
        "Review report",
        status=why.status,
        tab="settings",
        fields=fields,
        problem=why.message,
        command=why.command,
    )


def _fields(req: PageRequest) -> dict[str, str]:
    branch = req.query("branch").strip()[:BRANCH_LENGTH_MAX] or req.register.head
    days = {name: req.query(name).strip()[:20] for name in ("from", "to")}
    return {"branch": branch.removeprefix("refs/heads/"), **days}


async def _rows(req: PageRequest, fields: dict[str, str]) -> list[ReviewRow]:
    """Returns the whole report, oldest row first. Raises ``_NoReport``."""
    branch = fields["branch"]
    since, until = _days(fields)
    if since and since.date() > req.now.date():
        raise _NoReport(f"Nothing yet: {since.date()} has not begun in UTC.", 422)
    register = await req.service.reads.read(req.name, Consistency.LINEARIZABLE, client=req.client)
    asked = Question(register, branch, Period.of(since, until), req.client, req.now)
    try:
        async with while_connected(req.request.receive), asyncio.timeout(WAIT_S):
            rows = await _read(req, asked)
    except TimeoutError:
        rows = None
    await req.service.access.require(req.by, Right.ADMIN, Report(req.name.key))

    if rows is None:
        words = ["gitquorum", "repo", "reviews", str(req.name), branch, "--csv"]
        words += ["--since", since.date().isoformat()] if since else []
        words += ["--until", until.date().isoformat()] if until else []
        message = (
            f"A report can have {ROWS_MAX:,} rows here, and take {WAIT_S:g} s. "
            "Choose fewer days, or run:"
        )
        raise _NoReport(message, 422, shlex.join(words))
    if tip_of(register, branch) is None and not review_rows.has_moved(rows):
        raise _NoReport(f"There is no branch {branch}, and none has moved in that time.", 404)
    return await asyncio.to_thread(review_rows.by_time, rows)


async def _read(req: PageRequest, asked: Question) -> list[ReviewRow] | None:
    """Returns ``None`` if there are too many rows."""
    rows: list[ReviewRow] = []
    cursor = None
    while len(rows) <= ROWS_MAX:
        found, cursor = await req.service.pulls.report.page(asked, cursor)
        rows += map(shown_row, found)
        if cursor is None:
            return rows
    return None


def _days(fields: dict[str, str]) -> tuple[datetime | None, datetime | None]:
    """Returns the beginning of the first day, and the end of the last."""
    try:
        since = _start(fields["from"]) if fields["from"] else None
        until = _start(fields["to"]) + timedelta(days=1) if fields["to"] else None
    except ValueError, OverflowError:
        raise _NoReport("Write each day as YYYY-MM-DD, such as 2027-03-17.") from None
    if since and until and since >= until:
        raise _NoReport("The first day is after the last day.")
    return since, until


def _start(day: str) -> datetime:
    return datetime.combine(date.fromisoformat(day), time())

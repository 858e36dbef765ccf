"""``gitquorum repo reviews``: shows how each move of a branch was reviewed."""

import sys
from collections.abc import Mapping
from datetime import datetime
from typing import Annotated
from urllib.parse import urlencode

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl, RepoName
from node.cli.command.output import Output, table
from node.common.answers.reviews import ReviewRow, ReviewRows
from node.common.text.wording import counted
from node.records.pulls.report_rows import (
    REVIEWED,
    by_time,
    csv_lines,
    detail,
    has_moved,
    summary,
    time_text,
)

PAGE_TIMEOUT_S = 600.0
"""The first page may have to read long histories."""
COLUMNS = ("time (UTC)", "finding", "commit", "by", "detail")


def reviews(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    branch: Annotated[
        str, typer.Argument(description="Default: the default branch.", show_default=False)
    ] = "",
    *,
    since: Annotated[
        datetime | None, typer.Option(description="Only from this time on (UTC).")
    ] = None,
    until: Annotated[
        datetime | None, typer.Option(description="Only before this time (UTC).")
    ] = None,
    as_csv: Annotated[bool, typer.Option("--csv", description="Print the rows as CSV.")] = False,
) -> None:
    """Show who wrote, approved and merged each change of a branch.

    Exits with 1 if the branch has moved without a review, if no rule required an approval at some
    time, or if a part of that history is unknown. It needs the role admin."""
    if as_csv and output.as_json:
        raise CommandError("--csv and --json cannot be used together", Exit.USAGE)
    if since and until and since >= until:
        raise CommandError("--since must be earlier than --until", Exit.USAGE)
    times = {"from": since, "before": until}
    query = {key: f"{time.isoformat()}Z" for key, time in times.items() if time}
    report = _read(url, name, query | ({"branch": branch} if branch else {}), output)
    branch = report["branch"]
    rows = by_time(report["rows"])
    if report["tip"] is None and not has_moved(rows):
        raise CommandError(
            f"{name} has no branch {branch}, and none has moved in that time", Exit.NOT_FOUND
        )

    is_ok = all(row["finding"] == REVIEWED for row in rows)
    if as_csv:
        sys.stdout.writelines(csv_lines(rows))
    else:
        result = {
            "repo_id": report["repo_id"],
            "branch": branch,
            "since": query.get("from"),
            "until": query.get("before"),
            "ok": is_ok,
            "rows": rows,
        }
        output.result(result, table(COLUMNS, list(map(_line, rows))) if rows else None)
    if not is_ok:
        raise CommandError(summary(branch, rows))
    output.progress(summary(branch, rows))


def _read(url: str, name: str, query: Mapping[str, str], output: Output) -> ReviewRows:
    """Joins all pages, so that nothing is printed if one of them fails."""
    path = path_of(repository_name(name))

    def page(**more: str) -> ReviewRows:
        asked = urlencode({**query, **more}, errors="replace")
        answer = get(url, f"{path}/reviews?{asked}", PAGE_TIMEOUT_S)
        return answer.require(f"cannot read the reviews of {name}", ReviewRows)

    progress = Progress(output)
    report = last = page()
    while last["next"] is not None:
        last = page(branch=report["branch"], cursor=last["next"])
        report["rows"] += last["rows"]
        progress.report(f"{counted(len(report['rows']), 'row')} so far")
    return report


def _line(row: ReviewRow) -> tuple[object, ...]:
    finding = row["finding"]
    shown = finding if finding == REVIEWED else finding.upper()
    return time_text(row["at"]), shown, (row["new"] or "")[:10], row["by"], detail(row)

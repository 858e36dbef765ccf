"""``gitquorum repo reviews``: shows how each move of a branch was reviewed."""

from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Annotated
from urllib.parse import urlencode

import typer

from node.answers.reviews import ReviewRow, ReviewRows
from node.client.errors import CommandError, Exit
from node.client.progress import Progress
from node.client.repositories import path_of, repository_name
from node.client.rest import get
from node.command.audit.writers import write_csv_row
from node.command.options import NodeUrl, RepoName
from node.command.output import Output, table
from node.common.text.wording import counted

PAGE_TIMEOUT_S = 600.0
"""The first page may have to read long histories."""
REVIEWED = "reviewed"
FINDINGS = {
    "pushed": ("plain push", "plain pushes"),
    "unapproved": ("merge without an approval", "merges without an approval"),
    "exempt": ("exempt merge", "exempt merges"),
    "no-rule": ("time without a rule", "times without a rule"),
    "unknown": ("unknown part", "unknown parts"),
}
COLUMNS = ("time (UTC)", "finding", "commit", "by", "detail")


def reviews(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    branch: Annotated[
        str, typer.Argument(help="Default: the default branch.", show_default=False)
    ] = "",
    *,
    since: Annotated[datetime | None, typer.Option(help="Only from this time on (UTC).")] = None,
    until: Annotated[datetime | None, typer.Option(help="Only before this time (UTC).")] = None,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print the rows as CSV.")] = False,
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
    rows = sorted(report["rows"], key=_order)
    if report["tip"] is None and not any(row["old"] or row["new"] for row in rows):
        raise CommandError(
            f"{name} has no branch {branch}, and none has moved in that time", Exit.NOT_FOUND
        )

    counts = Counter(row["finding"] for row in rows)
    merges = counted(counts.pop(REVIEWED, 0), "reviewed merge")
    if as_csv:
        _print_csv(rows)
    else:
        result = {
            "repo_id": report["repo_id"],
            "branch": branch,
            "since": query.get("from"),
            "until": query.get("before"),
            "ok": not counts,
            "rows": rows,
        }
        output.result(result, table(COLUMNS, list(map(_line, rows))) if rows else None)
    if counts:
        found = (
            counted(count, *FINDINGS.get(kind, (kind, kind))) for kind, count in counts.items()
        )
        raise CommandError(f"besides {merges}, {branch} has {', '.join(found)}")
    output.progress(f"{branch} has {merges} and no other move, and always needed an approval")


def _read(url: str, name: str, query: Mapping[str, str], output: Output) -> ReviewRows:
    """Joins all pages, so that nothing is printed if one of them fails."""
    path = path_of(repository_name(name))

    def page(**more: str) -> ReviewRows:
        asked = urlencode({**query, **more}, errors="replace")
        answer = get(url, f"{path}/reviews?{asked}", PAGE_TIMEOUT_S)
        if answer.status == 404 and get(url, path).ok:
            raise CommandError("this node has no pull requests yet; upgrade the cluster")
        return answer.require(f"cannot read the reviews of {name}", ReviewRows)

    progress = Progress(output)
    report = last = page()
    while last["next"] is not None:
        last = page(branch=report["branch"], cursor=last["next"])
        report["rows"] += last["rows"]
        progress.report(f"{counted(len(report['rows']), 'row')} so far")
    return report


def _order(row: ReviewRow) -> tuple[float, int]:
    at = row["at"]
    return datetime.fromisoformat(at).timestamp() if at else 0, row["version"] or 0


def _line(row: ReviewRow) -> tuple[object, ...]:
    finding = row["finding"]
    detail = row["detail"]
    if row["request"]:
        detail = (
            f"#{row['request']} by {row['author']}; pushers: {_listed(row['pushers'])}; "
            f"approvers: {_listed(row['approvers'])}; statuses: {_listed(_statuses(row))}"
        )
    elif row["version"] is None:
        detail = f"until {_time(row['until']) or 'now'}: {detail}"
    shown = finding if finding == REVIEWED else finding.upper()
    return _time(row["at"]), shown, (row["new"] or "")[:10], row["by"], detail


def _print_csv(rows: Sequence[ReviewRow]) -> None:
    fields = list(ReviewRow.__annotations__)
    write_csv_row(fields)
    for row in rows:
        cells: dict[str, object] = {
            **row,
            "pushers": ", ".join(row["pushers"]),
            "approvers": ", ".join(row["approvers"]),
            "statuses": ", ".join(_statuses(row)),
        }
        write_csv_row(cells[field] for field in fields)


def _statuses(row: ReviewRow) -> list[str]:
    """A context is its reporter's text. The quotes keep it from posing as another status."""
    return [
        f"{each['context']!r} {each['state']} by {each['reporter']}" for each in row["statuses"]
    ]


def _listed(items: Sequence[str]) -> str:
    return ", ".join(items) or "none"


def _time(text: str | None) -> str:
    return (text or "")[:19].replace("T", " ")

"""The report on reviews in words and as CSV, for the command and the web UI."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from node.common.answers.reviews import ReviewRow
from node.common.text.csv_rows import csv_row
from node.common.text.wording import counted

REVIEWED = "reviewed"
FINDINGS = {
    REVIEWED: ("reviewed merge", "reviewed merges"),
    "pushed": ("plain push", "plain pushes"),
    "unapproved": ("merge without an approval", "merges without an approval"),
    "exempt": ("exempt merge", "exempt merges"),
    "no-rule": ("time without a rule", "times without a rule"),
    "unknown": ("unknown part", "unknown parts"),
}


def by_time(rows: Iterable[ReviewRow]) -> list[ReviewRow]:
    return sorted(rows, key=_order)


def _order(row: ReviewRow) -> tuple[float, int]:
    at = row["at"]
    return datetime.fromisoformat(at).timestamp() if at else 0, row["version"] or 0


def has_moved(rows: Iterable[ReviewRow]) -> bool:
    return any(row["old"] or row["new"] for row in rows)


def summary(branch: str, rows: Iterable[ReviewRow]) -> str:
    counts = Counter(row["finding"] for row in rows)
    if not counts:
        return f"{branch} has no move and no finding in that time"
    merges = counted(counts.pop(REVIEWED, 0), *FINDINGS[REVIEWED])
    if not counts:
        return f"{branch} has {merges} and no other move, and always needed an approval"
    found = (counted(count, *FINDINGS.get(kind, (kind, kind))) for kind, count in counts.items())
    return f"besides {merges}, {branch} has {', '.join(found)}"


def detail(row: ReviewRow) -> str:
    if row["request"]:
        return f"#{row['request']} {evidence(row)}"
    if row["version"] is None:
        return f"until {time_text(row['until']) or 'now'}: {row['detail']}"
    return row["detail"]


def evidence(row: ReviewRow) -> str:
    # A branch that only reviewed merges have moved has no pushers, and a restore forgets them.
    pushers = ", ".join(row["pushers"]) or "none recorded"
    more = list(_owners(row))
    if giver := row.get("asked_by"):
        more.append(f"automatic merge for {giver}")
    if releaser := row.get("released_by"):
        more.append(f"released for building by {releaser}")
    if tested := row.get("tested"):
        more.append(f"tested commit: {tested[:12]}")
    if row["detail"]:
        more.append(row["detail"])
    rest = "".join(f"; {each}" for each in more)
    return (
        f"by {row['author']}; pushers: {pushers}; "
        f"approvers: {_listed(row['approvers'])}; statuses: {_listed(_statuses(row))}{rest}"
    )


def csv_lines(rows: Iterable[ReviewRow]) -> Iterator[str]:
    fields = list(ReviewRow.__annotations__)
    yield csv_row(fields)
    for row in rows:
        cells: dict[str, object] = {
            **row,
            "pushers": ", ".join(row["pushers"]),
            "approvers": ", ".join(row["approvers"]),
            "statuses": ", ".join(_statuses(row)),
            "owners": "; ".join(_owners(row)),
        }
        yield csv_row(cells.get(field) for field in fields)


def time_text(text: str | None) -> str:
    return (text or "")[:19].replace("T", " ")


def _statuses(row: ReviewRow) -> list[str]:
    """A context is its reporter's text. The quotes keep it from posing as another status."""
    return [
        f"{each['context']!r} {each['state']} by {each['reporter']}" for each in row["statuses"]
    ]


def _owners(row: ReviewRow) -> Iterator[str]:
    """A path is its author's text, so it is quoted too."""
    for each in row.get("owners", ()):
        paths = [repr(path) for path in each["paths"][:1]]
        more = each["path_count"] - len(paths)
        what = " and ".join([*paths, counted(more, "other path")] if more else paths)
        whose = f" of {' '.join(each['owners'])}" if each["owners"] else ""
        yield f"{what}{whose} approved by {', '.join(each['approvers']) or 'nobody'}"


def _listed(items: Sequence[str]) -> str:
    return ", ".join(items) or "none"

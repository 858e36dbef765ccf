"""The output of ``repo import --all`` and of ``repo import --dry-run``, as JSON and as text."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from rich.console import Group

from node.cli.command.output import Output, table
from node.cli.command.previews import show_dry_run
from node.cli.importing import Move, OwnerOutcome, PeopleOutcome
from node.common.text.wording import counted

_COMPARED = {
    "refs": "equal refs",
    "large_files": "large files",
    "pull_requests": "pull requests",
    "releases": "releases",
    "release_files": "release files",
}


def as_json(outcome: OwnerOutcome) -> dict[str, Any]:
    host = outcome.host
    moves = outcome.moves
    kinds = dict.fromkeys(kind for move in moves for kind in sorted(move.left_behind))
    return {
        "source": f"{host.web}/{host.owner}",
        "host": host.product.lower(),
        "owner": outcome.owner,
        "counts": dict(Counter(move.result for move in moves)),
        "left_behind": {kind: _total(kind, moves) for kind in kinds},
        "not_counted": outcome.not_counted,
        "repositories": [move.as_json() for move in moves],
        **({"people": outcome.people.as_json()} if outcome.people else {}),
    }


def as_text(outcome: OwnerOutcome, result: Mapping[str, Any]) -> Group:
    moves = outcome.moves
    rows = [(move.name, move.result, *(_equal(move, what) for what in _COMPARED)) for move in moves]
    lines = [
        f"{move.name}: {line}" for move in moves for line in (move.problem, *move.notes) if line
    ]
    if outcome.people:
        lines += outcome.people.summary()
    is_gitlab = result["host"] == "gitlab"
    left = [
        _left("merge_requests" if is_gitlab and kind == "pull_requests" else kind, **total)
        for kind, total in result["left_behind"].items()
    ]
    if left:
        lines.append(f"left at the source: {', '.join(left)}")
    if is_gitlab:
        lines.append("merge requests stay behind: only GitHub's and Gitea's can be imported")
    lines.append(f"neither copied nor counted: {'; '.join(result['not_counted'])}")
    lines.append(", ".join(f"{name}: {count:,}" for name, count in result["counts"].items()))
    return Group(table(("repository", "result", *_COMPARED.values()), rows), "\n".join(lines))


def _total(kind: str, moves: Sequence[Move]) -> dict[str, Any]:
    return {
        "count": sum(move.left_behind.get(kind) or 0 for move in moves),
        "uncounted_in": [move.name for move in moves if move.left_behind.get(kind, 0) is None],
    }


def _left(kind: str, count: int, uncounted_in: Sequence[str]) -> str:
    plural = kind.replace("_", " ")
    told = counted(count, plural.removesuffix("s"))
    unknown = counted(len(uncounted_in), "repository", "repositories")
    return f"{told if count else plural} (cannot be counted in {unknown})" if uncounted_in else told


def _equal(move: Move, what: str) -> str:
    found = (move.comparison or {}).get(what)
    return "{equal:,} of {source:,}".format(**found) if found else ""


def show_previews(
    losses: Mapping[str, Sequence[str]] | None, output: Output, people: PeopleOutcome | None = None
) -> dict[str, Any]:
    """Ends a dry run. ``losses`` describes what ``--prune`` would do to each repository."""
    result: dict[str, Any] = {}
    statement = list[str]()
    if people:
        result["people"] = people.as_json()
        statement += [*people.statement(), *people.notes, *people.undecided]
    if losses is not None:
        result["losses"] = dict(sorted(losses.items()))
        lines = [f"{name}: --prune {line}" for name in sorted(losses) for line in losses[name]]
        statement += lines or ["Found nothing that --prune deletes or overwrites."]
    show_dry_run(result, statement, output)
    return result

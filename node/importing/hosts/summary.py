"""The last report of ``repo import --all``, as JSON and as text."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from rich.console import Group

from node.command.output import table
from node.command.repo.repositories import counted
from node.importing.hosts.listing import GITEA, GITHUB, GITLAB, Host
from node.importing.hosts.plan import Move

_EVERYWHERE = ["permissions", "webhooks", "CI results", "packages", "switched-off wikis and issues"]
NOT_COUNTED = {
    GITHUB: [*_EVERYWHERE, "projects", "discussions", "gists"],
    GITEA: [*_EVERYWHERE, "projects"],
    GITLAB: [*_EVERYWHERE, "snippets", "epics", "group wikis", "projects shared from other groups"],
}
_COMPARED = {"refs": "equal refs", "large_files": "large files", "releases": "releases", "release_files": "release files"}


def as_json(host: Host, owner: str, moves: Sequence[Move], *, saw_drafts: bool) -> dict[str, Any]:
    kinds = dict.fromkeys(kind for move in moves for kind in sorted(move.left_behind))
    reads_only = any(move.report and move.hosted.permissions and move.hosted.permissions.push is False for move in moves)
    unseen = ["draft releases where the token may not write"] * (host.product != GITLAB and (reads_only or not saw_drafts))
    return {
        "source": f"{host.web}/{host.owner}",
        "host": host.product.lower(),
        "owner": owner,
        "counts": dict(Counter(move.result for move in moves)),
        "left_behind": {kind: _total(kind, moves) for kind in kinds},
        "not_counted": [*NOT_COUNTED[host.product], *unseen],
        "repositories": [move.as_json() for move in moves],
    }


def as_text(moves: Sequence[Move], result: Mapping[str, Any]) -> Group:
    rows = [(move.name, move.result, *(_equal(move, what) for what in _COMPARED)) for move in moves]
    lines = [f"{move.name}: {line}" for move in moves for line in (move.problem, *move.notes) if line]
    if left := [_left(kind, **total) for kind, total in result["left_behind"].items()]:
        lines.append(f"left at the source: {', '.join(left)}")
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
    told, unknown = counted(count, plural.removesuffix("s")), counted(len(uncounted_in), "repository", "repositories")
    return f"{told if count else plural} (cannot be counted in {unknown})" if uncounted_in else told


def _equal(move: Move, what: str) -> str:
    found = (move.comparison or {}).get(what)
    return "{equal:,} of {source:,}".format(**found) if found else ""

"""Chooses the name of each repository in the cluster, and records what has happened to the
repository."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Literal

from node.cli.client.errors import Exit
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import Host
from node.cli.importing.report import Report
from node.common.text.shell import quoted
from node.protocol.model.names import BadRepositoryName, RepositoryName

Result = Literal[
    "waiting",
    "imported",
    "updated",
    "unchanged",
    "skipped",
    "excluded",
    "unlisted",
    "refused",
    "failed",
    "differs",
]


@dataclass(slots=True)
class Move:
    """The import of one repository or wiki. Only one thread uses it at a time."""

    hosted: HostedRepository
    source: str
    name: str
    wiki_of: Move | None = None
    result: Result = "waiting"
    problem: str = ""
    code: Exit = Exit.OK
    notes: list[str] = field(default_factory=list)
    report: Report | None = None
    comparison: dict[str, Any] | None = None
    left_behind: dict[str, int | None] = field(default_factory=dict)
    """How much of each kind has no place here. ``None`` means that the source did not tell."""

    def refuse(self, reason: str) -> None:
        command = f"gitquorum repo import {quoted(self.source)} {self.name.partition('/')[0]}/NAME"
        remedy = (
            f"rename it at the source, or add {self.exclusion} and copy its Git data with: "
            f"{command}"
        )
        self.fail(f"{reason}; {remedy}", "refused")

    def fail(self, problem: str, result: Result = "failed", code: Exit = Exit.FAILED) -> None:
        """Adds a problem to the earlier ones."""
        if self.result != "failed":
            self.result = result
        self.problem = "\n".join(filter(None, (self.problem, problem)))
        self.code = max(self.code, code)

    def skip(self, note: str) -> None:
        self.result = "skipped"
        self.notes.append(note)

    @property
    def exclusion(self) -> str:
        return f"--exclude {quoted(self.hosted.path)}"

    def as_json(self) -> dict[str, Any]:
        return {
            "source": self.source,
            "repo_id": self.name,
            "wiki_of": self.wiki_of and self.wiki_of.name,
            "result": self.result,
            "problem": self.problem or None,
            "notes": self.notes,
            "import": self.report and self.report.as_json(),
            "comparison": self.comparison,
            "left_behind": self.left_behind,
        }


@dataclass(frozen=True, slots=True)
class Naming:
    """Maps the source's paths to names in the cluster."""

    host: Host
    owner: str
    exclude: Sequence[str] = ()

    def move(self, hosted: HostedRepository, wiki_of: Move | None = None) -> Move:
        """Names have two parts, so ``acme/tools/lint`` becomes ``acme/tools-lint``."""
        name = f"{self.owner}/{self._below_owner(hosted.path).replace('/', '-')}"
        is_excluded = any(self.matches(pattern, hosted.path) for pattern in self.exclude)
        return Move(
            hosted,
            self.host.clone_url(hosted.path),
            name,
            wiki_of,
            "excluded" if is_excluded else "waiting",
        )

    def matches(self, pattern: str, path: str) -> bool:
        """A pattern matches a path at the source, with or without the owner, in any case."""
        return any(
            fnmatchcase(each.lower(), pattern.lower()) for each in (path, self._below_owner(path))
        )

    def _below_owner(self, path: str) -> str:
        return path[len(self.host.owner) + 1 :]


def tally(count: int, differing: list[str], only_here: list[str]) -> dict[str, Any]:
    """Returns an entry of ``Move.comparison``, for ``count`` items of the source."""
    return {
        "source": count,
        "equal": count - len(differing),
        "differing": differing,
        "only_here": only_here,
    }


def check_names(moves: Iterable[Move]) -> None:
    """Refuses invalid names. If several repositories get the same name, all of them are refused,
    because a later update could otherwise use the wrong source. A wiki gives way to a
    repository."""
    by_name = defaultdict[str, list[Move]](list)
    for move in moves:
        try:
            if move.result not in ("skipped", "excluded"):
                by_name[RepositoryName.new(move.name).key].append(move)
        except BadRepositoryName as error:
            move.refuse(str(error))
    for namesakes in by_name.values():
        for move in namesakes:
            others = [
                each.hosted.path
                for each in namesakes
                if each is not move and (move.wiki_of or not each.wiki_of)
            ]
            if others:
                move.refuse(f"{', '.join(others)} would get the same name")

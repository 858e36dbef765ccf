"""Chooses the name of each repository in the cluster, and records what has happened to the repository."""

import shlex
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any, Literal

from node.command.output import Exit
from node.command.repo.importing.hosts.listing import Host, HostedRepository
from node.command.repo.importing.report import Report
from node.protocol.model.names import BadRepositoryName, RepositoryName


@dataclass(slots=True)
class Move:
    """The import of one repository. Only one thread uses it at a time."""

    hosted: HostedRepository
    source: str
    name: str
    result: Literal["waiting", "imported", "updated", "unchanged", "skipped", "refused", "failed", "differs"] = "waiting"
    problem: str = ""
    code: Exit = Exit.OK
    notes: list[str] = field(default_factory=list)
    report: Report | None = None
    comparison: dict[str, Any] | None = None

    def refuse(self, reason: str) -> None:
        command = f"gitquorum repo import {shlex.quote(self.source)} {self.name.partition('/')[0]}/NAME"
        self.result, self.code, self.problem = "refused", Exit.FAILED, f"{reason}; choose another name with: {command}"

    def as_json(self) -> dict[str, Any]:
        return {
            "source": self.source,
            "repo_id": self.name,
            "result": self.result,
            "problem": self.problem or None,
            "notes": self.notes,
            "import": self.report and self.report.as_json(),
            "comparison": self.comparison,
        }


def plan(host: Host, repositories: list[HostedRepository], owner: str) -> list[Move]:
    """Chooses each repository's name in the cluster. Names have two parts, so ``acme/tools/lint`` becomes ``acme/tools-lint``.

    If several repositories get the same name, all of them are refused. Otherwise, a later update could use the wrong source.
    """
    moves, by_name = [], defaultdict[str, list[Move]](list)
    for each in repositories:
        move = Move(each, host.clone_url(each), f"{owner}/{each.path[len(host.owner) + 1 :].replace('/', '-')}")
        moves.append(move)
        if each.repository_access_level == "disabled":
            move.result = "skipped"
            move.notes.append("the project has no repository")
            continue
        try:
            by_name[RepositoryName.new(move.name).key].append(move)
        except BadRepositoryName as error:
            move.refuse(str(error))
    for namesakes in by_name.values():
        for move in namesakes if len(namesakes) > 1 else ():
            others = ", ".join(each.hosted.path for each in namesakes if each is not move)
            move.refuse(f"{others} would get the same name")
    return moves

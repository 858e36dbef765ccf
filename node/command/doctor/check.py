"""Data types for ``doctor``: the result of a check, and the node statuses used as input."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from node.access.records import ACCESS_REPOSITORY
from node.command.local.home import ClusterNode

Statuses = Mapping[ClusterNode, Mapping[str, Any]]
"""The result of ``node_status`` for each node."""
LOSSES_SHOWN = 50


@dataclass(frozen=True, slots=True)
class Loss:
    """The pushes to one repository that may be lost by running a suggested command."""

    id: str
    name: str
    """The repository's current name, or ``OWNER/NAME@REGION`` for an outpost."""
    kept_version: int | None = None
    """The last version that survives, or 0 if everything is lost. It is ``None`` if an outpost loses its unsent pushes."""

    def __str__(self) -> str:
        if self.kept_version is None:
            return f"{self.name}: the pushes that are not home"
        if self.id == ACCESS_REPOSITORY.key:
            return f"{self.name}: any change after version {self.kept_version}, with the repositories created since then"
        return f"{self.name}: " + (f"any push after version {self.kept_version}" if self.kept_version else "everything")


def shown_losses(losses: Sequence[Loss]) -> list[str]:
    lines = [f"MAY BE LOST: {loss}" for loss in losses[:LOSSES_SHOWN]]
    more = len(losses) - LOSSES_SHOWN
    return lines + [f"MAY BE LOST: pushes to {more:,} more repositories, which --json lists"] * (more > 0)


@dataclass(frozen=True, slots=True)
class Step:
    """A command that works only where a certain node is installed."""

    node: str
    place: str
    command: str


@dataclass(frozen=True, slots=True)
class Check:
    check: str
    state: str
    """``ok``, ``note`` (it works, but deserves attention) or ``problem``."""
    detail: str
    fix: str = ""
    """A human-readable description of the fix."""
    commands: tuple[str, ...] = ()
    """The commands that apply the fix, in order. Each can be pasted into a shell as it is."""
    may_lose: tuple[Loss, ...] = ()
    """The data that may be lost by running the commands. Required if the commands include ``--accept-loss``."""
    elsewhere: tuple[Step, ...] = ()
    """Further commands of the fix, which must be run on other machines, or outside a container."""

    def at(self, node: ClusterNode, *commands: str) -> "Check":
        """Adds commands that must be run where ``node`` is installed."""
        if is_here(node):
            return replace(self, commands=(*self.commands, *commands))
        return replace(self, elsewhere=(*self.elsewhere, *(Step(node.id, node.installation.place, each) for each in commands)))


def is_here(node: ClusterNode) -> bool:
    """Whether this shell can start and stop the node."""
    return not node.address or (node.installation.kind == "systemd" and node.config.is_file())


def by_answer(statuses: Statuses, field: str) -> dict[Any, str]:
    """Groups the nodes by the value of one field in their health reports. Only cluster admins can see these fields."""
    found: dict[Any, list[str]] = {}
    for node, state in statuses.items():
        if field in (state["health"] or {}):
            answer = state["health"][field]
            found.setdefault(tuple(answer) if isinstance(answer, list) else answer, []).append(node.id)
    return {answer: ", ".join(nodes) for answer, nodes in found.items()}

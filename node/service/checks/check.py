"""The result of a check, and the node statuses used as input."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, NotRequired, Protocol, TypedDict

from node.common.answers.nodes import Health
from node.common.platform.installation import Installation
from node.records.access.records import ACCESS_REPOSITORY

Compared = Literal[
    "encrypted",
    "history_whole",
    "hook_key",
    "hook_targets",
    "in_memory",
    "lfs_missing",
    "lfs_store",
    "lfs_store_problem",
    "mail_settings",
    "mirror_targets",
    "open_to_network",
    "pre_receive",
    "ssh",
]
"""The fields of a health report by which checks group the nodes."""
LOSSES_SHOWN = 50
NAMES_SHOWN = 4


@dataclass(frozen=True, slots=True)
class Loss:
    """The pushes to one repository that may be lost by running a suggested command."""

    id: str
    name: str
    """The repository's current name, or ``OWNER/NAME@REGION`` for an outpost."""
    kept_version: int | None = None
    """The last version that survives, or 0 if everything is lost.
    It is ``None`` if an outpost loses its unsent pushes."""

    def __str__(self) -> str:
        if self.kept_version is None:
            return f"{self.name}: the pushes that are not home"
        if self.id == ACCESS_REPOSITORY.key:
            return (
                f"{self.name}: any change after version {self.kept_version}, "
                "with the repositories created since then"
            )
        return f"{self.name}: " + (
            f"any push after version {self.kept_version}" if self.kept_version else "everything"
        )


def shown_losses(losses: Sequence[Loss]) -> list[str]:
    lines = [f"MAY BE LOST: {loss}" for loss in losses[:LOSSES_SHOWN]]
    more = len(losses) - LOSSES_SHOWN
    if more > 0:
        lines.append(f"MAY BE LOST: pushes to {more:,} more repositories, which --json lists")
    return lines


@dataclass(frozen=True, slots=True)
class NodeCommand:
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
    """The data that may be lost by running the commands.
    Required if the commands include ``--accept-loss``."""
    elsewhere: tuple[NodeCommand, ...] = ()
    """Further commands of the fix, which must be run on other machines, or outside a container."""

    def at(self, node: CheckedNode, *commands: str) -> Check:
        """Adds commands that must be run where ``node`` is installed."""
        if node.is_here:
            return replace(self, commands=(*self.commands, *commands))
        return replace(
            self,
            elsewhere=(
                *self.elsewhere,
                *(NodeCommand(node.id, node.installation.place, each) for each in commands),
            ),
        )


class NodeStatus(TypedDict):
    """A node's process, its readiness, and its own health report."""

    id: str
    url: str
    pid: int | None
    running: bool
    serving: bool
    ready: bool
    reason: str | None
    health: Health | None
    seen_by: NotRequired[str]
    reason_code: NotRequired[str]
    """Why the node does not answer, if that has a code."""


class CheckedNode(Protocol):
    """What the advice needs to know about a node."""

    @property
    def id(self) -> str: ...

    @property
    def url(self) -> str: ...

    @property
    def address(self) -> str:
        """The node's URL, or an empty string if the caller manages its process."""

    @property
    def installation(self) -> Installation: ...

    @property
    def is_here(self) -> bool:
        """Whether the node's commands work where the advice is read."""


class Reports(Protocol):
    """Each node's status. Unlike ``Mapping``, this type accepts any kind of node as the key."""

    def items(self) -> Iterable[tuple[CheckedNode, NodeStatus]]: ...

    def values(self) -> Iterable[NodeStatus]: ...


def listed(names: Sequence[str]) -> str:
    more = len(names) - NAMES_SHOWN
    shown = ", ".join(names[:NAMES_SHOWN])
    return f"{shown} and {more} more" if more > 0 else shown


def by_answer(statuses: Reports, field: Compared) -> dict[Any, str]:
    """Groups the nodes by the value of one field in their health reports.
    Only cluster admins can see these fields."""
    return grouped(
        {
            node: health[field]
            for node, state in statuses.items()
            if field in (health := state["health"] or {})
        }
    )


def grouped[Node: CheckedNode](answers: Mapping[Node, object]) -> dict[Any, str]:
    """Maps each answer to the names of the nodes that gave it."""
    found: dict[object, list[str]] = {}
    for node, answer in answers.items():
        found.setdefault(tuple(answer) if isinstance(answer, list) else answer, []).append(node.id)
    return {answer: ", ".join(nodes) for answer, nodes in found.items()}

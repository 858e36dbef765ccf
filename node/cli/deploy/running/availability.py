"""Determines which nodes of a cluster are working, and which operations are blocked by failed
nodes.

``doctor`` bases its advice on the result. Commands that wait use the result to detect that waiting
will not help.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from itertools import islice

from node.cli.client import nodes
from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent
from node.cli.client.stored import HEALTHY_PAGES_MAX, in_order, stranded_pages
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.running.statuses import node_statuses
from node.common.answers.members import ListedNode, ListedNodes
from node.common.text.wording import some
from node.protocol.model.quorum import majority
from node.records.access.records import ACCESS_REPOSITORY
from node.service.checks.check import NodeStatus
from node.service.quorum_loss.reports import Stored

UNTROUBLED_PAGES_MAX = 2
"""Replaces ``HEALTHY_PAGES_MAX`` if no node reports a problem, or a copy without a quorum."""


class Availability:
    """Derives the cluster's availability from the node statuses.
    Fetches further details from a working node on demand."""

    def __init__(self, statuses: Mapping[ClusterNode, NodeStatus], *, every: bool = False) -> None:
        self._every = every
        self.by_id = {node.id: node for node in statuses}
        self._statuses = {node.id: state for node, state in statuses.items()}
        self._health = {name: state["health"] or {} for name, state in self._statuses.items()}
        self.working = sorted(
            self._standing("member"), key=lambda name: not self._health[name].get("write_ready")
        )
        """The members that answer, with the writable members listed first."""
        self.is_sampled = False
        """True if the search for stranded repositories stopped before the end of the list."""

    @classmethod
    def of(cls, home: Home) -> Availability:
        return cls(dict(zip(home.load().nodes, node_statuses(home), strict=True)))

    def _standing(self, *standings: str) -> list[str]:
        return [
            name for name, health in self._health.items() if health.get("standing") in standings
        ]

    @cached_property
    def survey(self) -> ListedNodes | None:
        """The list of nodes, if a working node returns it."""
        for name in self.working[:2]:
            with suppress(CommandError):
                return nodes.survey(self.by_id[name].url)
        return None

    @cached_property
    def members(self) -> dict[str, ListedNode]:
        return (
            {each["node_id"]: each for each in self.survey.get("nodes", ())} if self.survey else {}
        )

    def having(self, *states: str) -> list[str]:
        return [name for name, each in self.members.items() if each["state"] in states]

    @property
    def silent(self) -> list[str]:
        """The members that neither this command nor the other nodes can reach."""
        return [
            name
            for name, each in self.members.items()
            if not (
                each["reachable"] or (name in self._statuses and self._statuses[name]["running"])
            )
        ]

    @property
    def rejoining(self) -> list[str]:
        """The members that are running but have lost their data."""
        return [
            name
            for name in self._standing("new", "rejoining")
            if name in self.having("active", "draining", "gone")
        ]

    @property
    def unlisted(self) -> list[str]:
        """The new nodes that are waiting to be added."""
        return [name for name in self._standing("new") if name not in self.members]

    @property
    def restoring(self) -> list[str]:
        """The members that have rejoined, and have yet to restore some repositories."""
        return [name for name in self.working if self._health[name].get("waits_for")]

    @property
    def lacking_history(self) -> list[str]:
        return [name for name in self.working if self._health[name].get("history_whole") is False]

    @cached_property
    def stranded(self) -> list[Stored]:
        """The repositories that have too few working voters.
        A voter that has only missed a heartbeat counts as working."""
        found: list[Stored] = []
        if self.working:
            with suppress(CommandError, NodeSilent):
                all_pages = stranded_pages(self.by_id[self.working[0]].url)
                pages = list(islice(all_pages, self._pages_max))
                found = in_order(pages)
                self.is_sampled = pages[-1].next is not None
        return [each for each in found if len(self.intact(each)) < majority(len(each.voters))]

    @property
    def _pages_max(self) -> int | None:
        """How far the search for stranded repositories goes."""
        all_work = self.members and self.members.keys() <= {*self.working} and not self.restoring
        if self._every or not all_work:
            return None
        reports = (self._health[name] for name in self.working)
        is_troubled = any(each.get("without_quorum") or each.get("problem") for each in reports)
        return HEALTHY_PAGES_MAX if is_troubled else UNTROUBLED_PAGES_MAX

    def intact(self, repository: Stored) -> list[str]:
        """Returns the reachable voters that still store the repository.
        Ignores removed nodes in a stale voter list."""
        missing = {*self.silent, *self.rejoining, *repository.unrestored}
        return [node for node in repository.voters if node in self.members and node not in missing]

    @property
    def has_majority(self) -> bool:
        """Whether a majority is available, so that the list of nodes can be changed."""
        if not (self.survey and self.survey["version"]):
            return not self.silent
        return all(each.id != ACCESS_REPOSITORY.key for each in self.stranded)

    def cannot_rejoin(self, node: str) -> str:
        """Returns why the node cannot finish rejoining, or an empty string if nothing blocks it. A
        blocked node has to wait until other nodes return or an operator accepts a loss."""
        health = self._health[node]
        if health.get("standing") == "stopped":
            return health["standing_reason"]
        if not self.working and health.get("standing") in ("new", "rejoining"):
            down = [name for name, state in self._statuses.items() if not state["running"]]
            return f"no member with data answers; not running: {', '.join(down)}" if down else ""
        if node in self.rejoining:
            grantors = self.having("active", "draining")
            absent = {*self.silent, *self.rejoining}
            present = [name for name in grantors if name not in absent]
            if len(present) < (needed := majority(len(grantors))):
                return (
                    f"it needs {needed} other members with their data, "
                    f"and only has {', '.join(present) or 'none'}"
                )
            waited_for = [each for each in self.stranded if each.id == ACCESS_REPOSITORY.key]
        else:
            waited_for = self.stranded if node in self.restoring else []
        if waited_for:
            names = some([each.reference for each in waited_for], shown=3)
            return f"too few voters of {names} have their data"
        return ""

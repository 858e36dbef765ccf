"""Adds, changes and removes outposts in the list of repositories.
Each outpost's voters then carry out the change."""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from node.cluster.peers.catalog import live_listing
from node.cluster.replica.parts import ClusterView
from node.common.ports.errors import RepositoryAbsent
from node.common.ports.system import Entropy
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import Policy
from node.protocol.reports import OutpostReport
from node.records.access.records import SYSTEM, RecordRefused
from node.records.access.rules import CLUSTER, Credential, Right
from node.records.access.state import AccessState
from node.records.catalog import outpost_edits as outposts
from node.records.catalog.repositories import Listing, Outpost, Writes, requested_name
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.outposts.scheduler import Scheduler
from node.service.repositories.transitions import Transitions


@dataclass(frozen=True, slots=True)
class OutpostState:
    """One outpost, as this node sees it."""

    repository: str
    """The name of the outpost's home repository."""
    outpost: Outpost
    report: OutpostReport | None
    """The outpost's latest report, or ``None`` if this node cannot reach any of its voters."""
    oldest_s: float
    """The age of the oldest push that has not yet reached the home repository."""
    in_use: bool
    """Whether this node currently routes its clients to the outpost."""
    failing_s: float = 0.0
    """How long reconciliation has been failing continuously."""


class OutpostService:
    """Manages outposts. ``ReadUnavailable`` means that the outcome is unknown.
    Other errors mean that nothing changed."""

    def __init__(
        self,
        entropy: Entropy,
        cluster: ClusterView,
        access: Access,
        transitions: Transitions,
        scheduler: Scheduler,
    ) -> None:
        self._entropy = entropy
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._access = access
        self._transitions = transitions
        self._scheduler = scheduler

    async def configure(
        self,
        name: RepositoryName,
        region: str,
        *,
        by: Credential,
        writes: Writes | None,
        policy: Policy | None,
    ) -> None:
        """Adds an outpost, or changes the given settings of an existing one.
        A new outpost is populated in the background."""
        catalog = self._catalog
        admit = partial(self._access.require, by, Right.ADMIN, name)

        def edit(access: AccessState) -> Tags:
            before = live_listing(access.lists, name).outpost_in(region)
            if before is not None and before.state == "removing":
                raise RecordRefused(
                    f"the outpost in {region} is being removed; "
                    "try again when the removal has finished"
                )

            outpost = before
            if not outpost:
                new_id = outposts.id_for(name.key, region, self._entropy.txn_id())
                outpost = Outpost(region, new_id)
            outpost = replace(
                outpost, writes=writes or outpost.writes, policy=policy or outpost.policy
            )
            if before is not None:
                return outposts.changed(access.lists, name.key, outpost)
            if outpost.id in access.lists.entries:
                raise RecordRefused(f"the id {outpost.id} is in use; try again")
            listing = Listing(catalog.place(outpost.id, region).nodes)
            return outposts.added(access.lists, name.key, outpost, listing)

        actor = (await admit()).name
        await catalog.refresh()  # the region may be new, or the home may have moved
        self._cluster.nodes.check_region(region)
        if name.owner_id == SYSTEM:
            raise RecordRefused(f"repositories below {SYSTEM}/ cannot have outposts")
        if region == catalog.home_of(name.key):
            raise RecordRefused(
                f"the home region of {requested_name(name)} is {region}; "
                "an outpost must be in another region"
            )
        await catalog.confirm(name)
        home = await self._cluster.locator.find(name.key, fresh=True)
        if not home.exists:
            raise RepositoryAbsent(f"repository {requested_name(name)} does not exist")
        await self._transitions.change(actor, edit, admit)

    async def remove(
        self, name: RepositoryName, region: str, *, by: Credential, accept_loss: bool
    ) -> None:
        """Starts removing an outpost; its voters finish the removal (H11). With ``accept_loss``,
        the outpost is removed at once, and ``name`` may be the outpost's own ID. That ID works even
        if the home repository is in the trash."""
        if accept_loss:
            admit = partial(self._access.require, by, Right.OPERATOR, CLUSTER)
        else:
            admit = partial(self._access.require, by, Right.ADMIN, name)

        def edit(access: AccessState) -> Tags:
            by_id = access.lists.outpost(name.key) if accept_loss else None
            outpost = by_id or live_listing(access.lists, name).outpost_in(region)
            if outpost is None or outpost.region != region:
                raise RecordRefused(f"{requested_name(name)} has no outpost in {region[:40]!r}")
            if accept_loss:
                return outposts.abandoned(access.lists, access.lists.home_id(name.key), outpost)
            return outposts.changed(access.lists, name.key, replace(outpost, state="removing"))

        who = await admit()
        await self._transitions.change(who.name, edit, admit)

    def of(self, repository: RepoId) -> Sequence[OutpostState]:
        """Returns a repository's outposts, using only this node's list and its peers' heartbeats.
        No other node is queried."""
        listing = self._catalog.get(repository)
        return [self._state(each) for each in listing.outposts] if listing else ()

    def page(self, after: str, limit: int) -> Sequence[OutpostState]:
        """Returns a page of the outposts of all repositories, ordered by outpost ID."""
        outposts = self._scheduler.outposts
        keys = heapq.nsmallest(limit, (key for key in outposts if key > after))
        return [self._state(outposts[key]) for key in keys]

    def _state(self, outpost: Outpost) -> OutpostState:
        lists = self._catalog.lists
        report = self._cluster.outposts.report(outpost.id)
        now_ms = self._cluster.peers.clock.wall_ms()

        def age_s(at_ms: int) -> float:
            return max(0, now_ms - at_ms) / 1000 if at_ms else 0.0

        oldest_s = age_s(report.oldest_ms) if report else 0.0
        failing_s = age_s(report.failing_since_ms) if report else 0.0
        home = lists.home_id(outpost.id)
        is_in_this_region = outpost.region == self._cluster.nodes.region
        in_use = is_in_this_region and self._cluster.outposts.in_use(home, outpost)
        return OutpostState(lists.name_of(home), outpost, report, oldest_s, in_use, failing_s)

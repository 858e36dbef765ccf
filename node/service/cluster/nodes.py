"""Adds, changes and removes nodes for operators.
All checks precede the first write, so a refused request changes nothing."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Literal

from msgspec.structs import replace

from node.cluster.membership.addresses import Probe, is_foreign
from node.cluster.membership.node_list import ANSWER_S, NodeListKeeper
from node.cluster.membership.replacements import Replacements
from node.cluster.membership.welcome import shares_host, welcome
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.transfer.moves import Transfers
from node.common.crypto.invitations import SKEW_S_MAX, InvitationText, JoinRequest
from node.common.crypto.keys import read_public
from node.common.ports.errors import NodeError, ReadUnavailable, TransportError
from node.config import Config, Member, plain
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.reasons import Reason
from node.protocol.recovery.epochs import MemberState
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.access.rules import UNDECIDED_EXPIRY
from node.records.catalog import node_edits as edits
from node.records.catalog.node_edits import NodeChangeRefused
from node.records.catalog.nodes import UNNAMED_HOME, Invitation, NodeList, NodeRecord
from node.records.catalog.references import reference_in
from node.service.cluster.balancers import REMOVAL_NOTICE_S
from node.service.cluster.readiness import NodeReadiness
from node.service.health.disk import Disk

INVITATION_S = 30 * 60
PAGE = 1000
CHECK_S = 60.0
"""How long one request to remove a node may check repositories."""
RESUME_S = 30.0
"""A retry within this time resumes the check."""
CONNECT_POLLS = 20
"""How many times a change of address looks for the majority that it may have restored."""
CONNECT_POLL_S = 0.25

Edit = Callable[[NodeList], NodeList]


@dataclass(frozen=True, slots=True)
class NodeReport:
    """The state of one member.
    If the member is unreachable, its self-reported fields are ``None``."""

    node: NodeId
    record: NodeRecord
    reachable: bool
    free_bytes: int | None
    repositories: int | None
    incoming: int
    outgoing: int | None
    problem: str
    read_replicas: int | None = None
    behind_s: float | None = None


@dataclass(frozen=True, slots=True)
class ClusterReport:
    """The state of all members."""

    version: int
    replicas: int | None
    nodes: tuple[NodeReport, ...]
    invited: tuple[NodeId, ...]
    under_replicated: int
    settled: bool
    """Whether all reachable nodes have examined this version of the list, and have nothing left to
    move."""
    home: str = UNNAMED_HOME
    read_replicas: int = 1


@dataclass(frozen=True, slots=True)
class NodeUpdate:
    """Changes to one node's record. A field that is ``None`` stays unchanged."""

    url: str | None = None
    public_key: str | None = None
    zone: str | None = None
    weight: float | None = None
    draining: bool | None = None
    region: str | None = None


@dataclass(frozen=True, slots=True)
class PlacementUpdate:
    """Changes to the placement settings. A field that is ``None`` stays unchanged."""

    replicas: int | Literal["all"] | None = None
    read_replicas: int | None = None
    home: str | None = None


class AddressNotRecorded(NodeError):
    """This node uses a peer's new address, but could not write it to the list of nodes yet.
    A retry is safe."""


class NodeService:
    """Implements ``gitquorum node``. Changes are idempotent, and record ``actor`` in history. They
    raise ``NodeChangeRefused`` or ``RecordRefused`` if nothing was changed, and ``NodeError`` if
    ``gitquorum/access`` cannot be read or written."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        keeper: NodeListKeeper,
        disk: Disk,
        readiness: NodeReadiness,
        probe: Probe,
    ) -> None:
        self._signer = env.signer
        self._storage = storage
        self._cluster = cluster
        self._transfers = transfers
        self._config = env.config
        self._clock = env.clock
        self._nodes = cluster.nodes
        self._keeper = keeper
        self._disk = disk
        self._readiness = readiness
        self._probe = probe
        self._replacements = Replacements(env.clock, cluster.nodes, keeper)
        self._paused: dict[tuple[NodeId, int], tuple[str, float]] = {}
        """The progress of each unfinished ``_check_empty``: maps (node, list version) to (last
        checked ID, time)."""

    def report(self) -> ClusterReport:
        """Returns a report based on the last heartbeats."""
        heard = self._cluster.peers.heartbeats.heard
        return self._report(
            {node: pong for node, pong in self._cluster.peers.pongs.items() if node in heard}
        )

    async def survey(self) -> ClusterReport:
        """Queries every member now."""
        return self._report(await self._keeper.survey())

    def _report(self, pongs: Mapping[NodeId, Pong]) -> ClusterReport:
        nodes = self._nodes
        me = self._config.me
        free = {node: pong.free_bytes for node, pong in pongs.items()} | {me: self._disk.free_bytes}
        told = {node: pong.progress for node, pong in pongs.items()} | {
            me: self._transfers.progress
        }
        behind = {node: pong.behind_s or 0.0 for node, pong in pongs.items()} | {
            me: self._readiness.behind_s
        }
        progress = {node: each for node, each in told.items() if each and each.version}
        reports = tuple(
            NodeReport(
                node=node,
                record=nodes.records[node],
                reachable=node in told,
                free_bytes=free.get(node),
                repositories=progress[node].voting if node in progress else None,
                incoming=sum(each.incoming.get(node, 0) for each in progress.values()),
                outgoing=progress[node].outgoing if node in progress else None,
                problem=(
                    self._storage.fence.refusal
                    if node == me
                    else self._keeper.obstacle(node, pongs)
                )
                or (progress[node].problem if node in progress else ""),
                read_replicas=progress[node].read_replicas if node in progress else None,
                behind_s=behind.get(node),
            )
            for node in nodes.members
        )
        examined = all(
            each and each.version >= nodes.version
            for node, each in told.items()
            if nodes.state(node) != "joining"
        )
        leaving = any(
            each.copies for node, each in progress.items() if nodes.state(node) == "draining"
        )
        moving = leaving or any(each.incoming or each.outgoing for each in reports)
        invitations = nodes.current.invitations.items()
        invited = tuple(
            node
            for node, each in invitations
            if node not in nodes.members and each.expires_at_s >= self._now_s
        )
        lacking = sum(each.under_replicated for each in progress.values())
        settled = not nodes.from_list or (examined and not moving)
        return ClusterReport(
            version=nodes.version,
            replicas=nodes.replicas,
            nodes=reports,
            invited=invited,
            under_replicated=lacking,
            settled=settled,
            home=nodes.home,
            read_replicas=nodes.current.read_replicas,
        )

    # ------------------------------------------------------------ new nodes

    def check_region(self, region: str) -> None:
        """Raises ``RecordRefused`` if the region's name is probably mistyped."""
        edits.check_known(self._nodes.current, region, "; to create a new one, add --new-region")

    async def add(self, actor: str, node: NodeId, record: NodeRecord) -> None:
        """Adds a running node to the list in the ``joining`` state.
        The node later becomes active automatically."""
        await self._begin()
        record = self._checked(node, record)
        edit = partial(edits.add, node=node, record=record)
        if edit(self._nodes.current) == self._nodes.current:
            return
        pong = await self._reach(node, record)
        self._check_machine(node, pong.levels.supported, pong.at_ms)
        if pong.member_record is None or pong.member_record.state is not MemberState.NEW:
            raise NodeChangeRefused(
                f"{node} already has data: start it with an empty data_dir and "
                "existing_cluster = true"
            )
        await self._keeper.change(actor, edit)

    async def invite(self, actor: str, node: NodeId, record: NodeRecord) -> tuple[str, int]:
        """Returns the invitation, and its expiry time in seconds since 1970."""
        self._check_may_invite()
        await self._begin()
        now = self._clock.bounds()
        if now.doubt_ms >= 1000 * INVITATION_S:
            raise ReadUnavailable(UNDECIDED_EXPIRY)
        record = self._checked(node, record)
        now_s = now.earliest_ms // 1000
        text = self._invitation_text(node, record.url, now_s)
        invitation = Invitation(record, text.public_key, text.expires_at_s)
        await self._keeper.change(
            actor, partial(edits.invite, node=node, invitation=invitation, now_s=now_s)
        )
        return text.encode(), invitation.expires_at_s

    async def invite_replacement(
        self, node: NodeId, sources: Sequence[NodeId] = ()
    ) -> tuple[str, int]:
        """Like ``invite``, for a machine that takes the place of a lost member. If an operator
        accepts the data of the ``sources`` as complete, no majority is needed."""
        self._check_may_invite()
        if not self._nodes.from_list:
            raise NodeChangeRefused(
                "this node has no list of nodes yet: ask another node, or make a key with "
                "gitquorum node-key, and put it into this member's entry in every node.toml"
            )
        try:
            await self._keeper.refresh()
        except ReadUnavailable:
            if not sources:
                raise
        for each in (node, *sources):
            edits.member(self._nodes.current, each)
        text = replace(
            self._invitation_text(node, self._nodes.urls[node], self._now_s), sources=tuple(sources)
        )
        await self._replacements.invite(
            node, text.public_key, INVITATION_S, accepts_loss=bool(sources)
        )
        return text.encode(), text.expires_at_s

    def _check_may_invite(self) -> None:
        if self._config.access == "open":
            raise NodeChangeRefused(
                'with access = "open", invitations would give anyone the shared keys: '
                "use --key instead"
            )

    def _invitation_text(self, node: NodeId, url: str, now_s: int) -> InvitationText:
        own = self._nodes.records[self._config.me]
        others = (each for name, each in self._nodes.urls.items() if name != node)
        ssh_port = None if shares_host(url, others) else self._config.ssh_port
        return InvitationText(
            node,
            own.url,
            own.public_keys,
            url=url,
            ssh_port=ssh_port,
            expires_at_s=now_s + INVITATION_S,
        )

    async def join(self, request: JoinRequest) -> bytes:
        """Redeems an invitation. Returns a sealed ``Welcome``."""
        node = NodeId(request.node_id)
        if self._replacements.admits(request):
            sealed = await self._welcome(
                request, replace(self._nodes.records[node], public_keys=(request.public_key,))
            )
            await self._replacements.redeem(request)
            return sealed

        def redeem(nodes: NodeList) -> NodeList:
            invitation = nodes.invitations.get(node)
            now = self._clock.bounds()
            if (
                invitation is None
                or now.passed(1000 * invitation.expires_at_s)
                or not request.signed_by(invitation.public_key)
            ):
                raise NodeChangeRefused(
                    (
                        "the invitation has expired, or was used or revoked; "
                        "create a new one with: gitquorum node "
                    )
                    + (
                        f"replace {node}"
                        if node in nodes.having("active", "draining", "gone")
                        else "add"
                    )
                )
            if not now.ahead(1000 * invitation.expires_at_s):
                raise ReadUnavailable(UNDECIDED_EXPIRY)
            return edits.add(
                nodes, node, replace(invitation.record, public_keys=(request.public_key,))
            )

        # Rejects an invalid invitation before any peer is contacted.
        own = redeem(self._nodes.current).nodes[node]
        sealed = await self._welcome(request, own)
        await self._keeper.change(f"operator/{node}", redeem)
        return sealed

    async def _welcome(self, request: JoinRequest, own: NodeRecord) -> bytes:
        node = NodeId(request.node_id)
        if request.public_key in own.retired_keys:
            raise NodeChangeRefused("this key is retired; a new machine needs a new one")
        self._check_machine(node, request.supported_level, request.at_ms)
        records = {
            peer: self._nodes.records[peer]
            for peer in self._nodes.current.having("active", "draining", "gone")
        }
        members = [_member(*each) for each in (records | {node: own}).items()]
        answer = await asyncio.to_thread(welcome, self._config, members)
        return answer.seal(request, self._signer.sign)

    def _check_machine(self, node: NodeId, supported_level: int, at_ms: int) -> None:
        if supported_level < (level := self._storage.journal.levels.current.prepared):
            raise NodeChangeRefused(
                f"{node} runs a version that is too old for cluster level {level}: upgrade it"
            )
        skew_s = abs(at_ms // 1000 - self._now_s)
        if skew_s > SKEW_S_MAX:
            raise NodeChangeRefused(
                f"the clock of {node} differs from the cluster's by {skew_s:,} s: "
                "set the correct time"
            )

    async def _reach(self, node: NodeId, record: NodeRecord) -> Pong:
        try:
            return await self._probe(node, record)
        except TransportError as error:
            if error.wrong_version:
                raise NodeChangeRefused(
                    f"{node} runs a version that is too old: upgrade it"
                ) from error
            raise NodeChangeRefused(
                f"{node} must run at {record.url} with the given key, "
                f"and list {self._config.me} in its members: {error}"
            ) from error

    def _checked(self, node: NodeId, record: NodeRecord) -> NodeRecord:
        """Applies the rules of the ``members`` setting, such as TLS between machines, and
        normalizes the URL."""
        for key in record.public_keys:
            read_public(key)
        try:
            member = Member(id=node, url=record.url, public_keys=("",))
            values = self._config.model_dump()
            values.update(node_id=node, members=(member,))
            Config(**values)
        except ValueError as error:
            raise RecordRefused(plain(error)) from error
        return replace(record, url=member.url)

    # ------------------------------------------------------------ members

    async def update(self, actor: str, node: NodeId, update: NodeUpdate) -> None:
        """Changes a member. A new address needs no majority to take effect on this node, since it
        may be what restores one."""
        try:
            await self._begin()
        except ReadUnavailable:
            if update.url is None or update.public_key is not None or node == self._config.me:
                raise
        edits.member(self._nodes.current, node)
        known = self._nodes.records[node]
        keys = known.public_keys if update.public_key is None else (update.public_key,)
        url = known.url if update.url is None else update.url
        wanted = self._checked(node, replace(known, url=url, public_keys=keys))

        def edit(nodes: NodeList) -> NodeList:
            if update.url is not None:
                nodes = edits.move(nodes, node, wanted.url, known.url)
            record = edits.member(nodes, node)
            if update.public_key is not None:
                replaced = {*record.public_keys, *known.public_keys}.difference(keys)
                retired = replaced.union(record.retired_keys)
                record = replace(record, public_keys=keys, retired_keys=tuple(sorted(retired)))
            if update.zone is not None:
                record = replace(record, zone=update.zone)
            if update.weight is not None:
                record = replace(record, weight=update.weight)
            if update.region is not None:
                record = replace(record, region=update.region)
            nodes = edits.update(nodes, node, record)
            if update.draining is None:
                return nodes
            return edits.drain(nodes, node) if update.draining else edits.stop_draining(nodes, node)

        edit(self._nodes.current)
        if node == self._config.me:
            if wanted not in (known, replace(known, url=self._config.urls[node])):
                raise NodeChangeRefused(
                    f"{node} is running with different settings: "
                    "change its node.toml and restart it first"
                )
        elif wanted != known:
            if is_foreign(self._cluster, await self._reach(node, wanted)):
                raise NodeChangeRefused(f"the {node} at {wanted.url} belongs to another cluster")
            if keys == known.public_keys:
                return await self._move(actor, node, wanted.url, edit)
        return await self._keeper.change(actor, edit)

    async def _move(self, actor: str, node: NodeId, url: str, edit: Edit) -> None:
        self._nodes.use_address(node, url, actor)
        for _ in range(CONNECT_POLLS):
            if node not in self._cluster.peers.suspected:
                break
            await asyncio.sleep(CONNECT_POLL_S)
        try:
            await self._keeper.refresh()
            await self._keeper.change(actor, edit)
        except NodeError as error:
            raise AddressNotRecorded(
                f"{self._config.me} now reaches {node} at {url}, but cannot record that without a "
                f"majority ({error}). Run this command for each node that has moved, "
                "on each machine, until it succeeds"
            ) from error

    async def set_placement(self, actor: str, update: PlacementUpdate) -> None:
        def edit(nodes: NodeList) -> NodeList:
            if update.replicas is not None:
                nodes = edits.set_replicas(
                    nodes, None if update.replicas == "all" else update.replicas
                )
            if update.read_replicas is not None:
                nodes = edits.set_read_replicas(nodes, update.read_replicas)
            return nodes if update.home is None else edits.set_home(nodes, update.home)

        await self._begin()
        await self._keeper.change(actor, edit)

    async def remove(self, actor: str, node: NodeId) -> None:
        await self._begin()
        checked = self._nodes.current
        edits.remove(checked, node)
        if node == self._config.me:
            raise NodeChangeRefused(f"{node} cannot remove itself: ask another node")
        if node in checked.having("draining", "gone"):
            await self._check_empty(node, checked.version)
            await self._take_out_of_balancers(node)

        def edit(nodes: NodeList) -> NodeList:
            # The node may have been reactivated after the check.
            if nodes.version != checked.version:
                raise NodeChangeRefused("the list of nodes has changed meanwhile: try again")
            return edits.remove(nodes, node)

        await self._keeper.change(actor, edit)

    async def _take_out_of_balancers(self, node: NodeId) -> None:
        """A removed node can serve no client, so its load balancers must drop it first."""
        peers = self._cluster.peers
        if node in peers.heartbeats.heard:
            with suppress(TransportError):
                pong = await peers.request(
                    node, replace(peers.heartbeats.ping(node), leave=True), timeout_s=ANSWER_S
                )
                await asyncio.sleep(min(pong.leaves_in_s or 0.0, REMOVAL_NOTICE_S))

    async def _check_empty(self, node: NodeId, version: int) -> None:
        """Checks that the node votes on no repository.
        If the node is up, it must also have deleted its copies (P8, P13)."""
        catalog = self._cluster.catalog
        began_at = self._clock.now()
        after, paused_at = self._paused.pop((node, version), ("", began_at))
        after = after if began_at - paused_at <= RESUME_S else ""
        advice = (
            "follow the moves with: gitquorum node list --watch, and if they stop, run: "
            "gitquorum doctor"
        )
        pong = (await self._keeper.survey()).get(node)
        if pong is not None and pong.progress and pong.progress.copies:
            raise NodeChangeRefused(
                f"{node} still stores repositories ({pong.progress.copies:,}); {advice}"
            )
        await self._check_not_voting(node, [ACCESS_REPOSITORY.key], advice)
        while ids := catalog.ids(after, PAGE):
            in_use = [each for each in ids if not catalog.is_abandoned(each)]
            await self._check_not_voting(node, in_use, advice)
            after = ids[-1]
            now = self._clock.now()
            if len(ids) == PAGE and now - began_at >= CHECK_S:
                self._paused = {(node, version): (after, now)}
                raise NodeChangeRefused(Reason.PARTLY_CHECKED.sentence(node, after))

    async def _check_not_voting(
        self, node: NodeId, repositories: list[RepoId], advice: str
    ) -> None:
        # A majority must know of the handover (P8).
        found = await self._cluster.locator.find_all(repositories, fresh=True)
        for repository in repositories:
            name = reference_in(self._cluster.catalog.lists, repository)
            location = found.get(repository)
            if location is None:
                raise NodeChangeRefused(
                    f"too few voters of {name} answer to check whether {node} is a voter; "
                    "try again, or if the voters are lost for good, see: "
                    f"gitquorum repo recover --id {repository} (or --all)"
                )
            if node in location.voters.nodes:
                raise NodeChangeRefused(f"{node} still votes on {name}; {advice}")

    # ------------------------------------------------------------ writing

    async def _begin(self) -> None:
        if self._config.quorum.isdecimal():
            raise NodeChangeRefused(
                "the number of voters cannot change with a numeric quorum: "
                'set quorum to "majority" or "all"'
            )
        await self._keeper.refresh()

    @property
    def _now_s(self) -> int:
        return self._clock.wall_ms() // 1000


def _member(node: NodeId, record: NodeRecord) -> Member:
    return Member(
        id=node, url=record.url, public_keys=record.public_keys, retired_keys=record.retired_keys
    )

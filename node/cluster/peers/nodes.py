"""This node's view of the cluster's nodes. It comes from the ``members`` setting at first, and
later from the list of nodes.

The list is committed to ``gitquorum/access``. Heartbeats also carry the list to peers that have an
older version, because a node cannot read that repository until it has the keys and addresses of the
repository's voters.

Only the list determines who is a member. The addresses and keys in the ``members`` setting apply
unless the list has replaced them, so a stale entry does no harm. Nodes that appear only in
``members`` are trusted as senders, so that they can deliver a newer list. A *provisional* address
overrides both until the list records it (``membership/addresses.py``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from node.cluster.voter_choice import Candidate, place
from node.config import Config
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.catalog.nodes import (
    NodeList,
    NodeRecord,
    NodeRecordState,
    decode_nodes,
    encode_nodes,
)

ACCESS_VOTERS = 5
"""Every request depends on ``gitquorum/access``, so it gets enough voters to survive two failures,
if possible."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ProvisionalAddress:
    """An address at which a peer has proved its identity, but which the list of nodes lacks.
    It is lost at a restart."""

    url: str
    listed_url: str
    replaces: str
    """The address that this node would use otherwise."""
    actor: str

    def fits(self, listed: NodeRecord | None) -> bool:
        """Whether the address still applies.
        It does not if the peer has since been removed, or moved somewhere else."""
        return (
            listed is not None
            and listed.state != "removed"
            and listed.url in (self.url, self.listed_url)
        )


class Nodes:
    """A live view of the nodes.
    Read its attributes each time they are needed, or ``subscribe`` to changes."""

    def __init__(
        self,
        config: Config,
        stored: NodeList | None = None,
        save: Callable[[NodeList], Awaitable[None]] | None = None,
    ) -> None:
        """``save`` persists a list of nodes.
        At the next start, that list is passed in as ``stored``."""
        self.me = config.me
        self._config = config
        self._save = save
        self._configured = {
            NodeId(each.id): NodeRecord(each.url, each.public_keys, each.retired_keys)
            for each in config.members
        }
        self._vouched: dict[NodeId, NodeRecord] = {}
        self.provisional: dict[NodeId, ProvisionalAddress] = {}
        self.hints: dict[str, tuple[str, ...]] = {}
        """The IP addresses of new pods, by host name (``pod_addresses.py``)."""
        self._subscribers: list[Callable[[], None]] = []
        self._peer_versions: dict[NodeId, int] = {}
        self._adopting = asyncio.Lock()
        founders = config.voters.others(config.me) if config.existing_cluster else ()
        self._set(stored or NodeList(0, self._configured, founders or config.voters.nodes))

    def _set(self, current: NodeList) -> None:
        self.current = current
        self.version = current.version
        self.from_list = current.version > 0
        self.replicas = current.replicas
        self.founders = VoterSet.of(current.founders)
        """The cluster's founders.
        With ``existing_cluster``, this value is only a guess until the node list arrives."""
        self.members = current.having("joining", "active", "draining", "gone")
        self.others = tuple(node for node in self.members if node != self._config.me)

        merged = {
            node: _merged(record, self._configured.get(node))
            for node, record in current.nodes.items()
        }
        self.provisional = {
            node: each
            for node, each in self.provisional.items()
            if each.fits(current.nodes.get(node))
            and not each.url == merged[node].url == current.nodes[node].url
        }
        overridden = {
            node: each.url
            for node, each in self._configured.items()
            if node in self.others and each.url != merged[node].url
        }
        self.other_urls = overridden | {node: merged[node].url for node in self.provisional}
        """For each peer that has one, the address that is overridden: by the list, or by a
        provisional address."""
        moved = {
            node: replace(merged[node], url=each.url) for node, each in self.provisional.items()
        }
        self.records = self._vouched | self._configured | merged | moved
        """The addresses and keys that this node uses for each node, including removed nodes."""
        self.urls = {node: self.records[node].url for node in self.members}
        self.public_keys = {
            node: record.public_keys for node, record in self.records.items() if record.public_keys
        }
        self.retired_keys = {node: record.retired_keys for node, record in self.records.items()}

        self.home = current.home
        self.region = current.region_of(self._config.me)
        self._candidates: dict[str, list[Candidate]] = {self.home: []}
        for node in current.having("active"):
            candidate = Candidate(node, merged[node].zone, merged[node].weight)
            self._candidates.setdefault(self.region_of(node), []).append(candidate)
        self.regions = tuple(self._candidates)
        """The regions with an active node, the home region first."""
        self._wanted_voters = {region: current.wanted_voters(region) for region in self.regions}
        self.copies = self._wanted_voters[self.home]
        """The target number of voters for a repository in the home region."""

    def quorum_rule(self, repository: RepoId) -> str:
        """Returns the quorum rule.
        Access rights need only a majority, so that one dead node cannot block revoking a token."""
        return "majority" if repository == ACCESS_REPOSITORY.key else self._config.quorum

    def quorum(self, repository: RepoId, voters: VoterSet) -> int:
        return voters.quorum(self.quorum_rule(repository))

    def region_of(self, node: NodeId) -> str:
        return self.current.region_of(node)

    def members_of(self, region: str) -> tuple[NodeId, ...]:
        return tuple(node for node in self.members if self.region_of(node) == region)

    def may_hold_majority(self, nodes: Collection[NodeId]) -> bool:
        """Whether these nodes may be a majority of some repository's voters."""
        return any(len(nodes) > count // 2 for count in self._fewest_voters_near(nodes))

    def may_hold_all(self, nodes: Collection[NodeId]) -> bool:
        """Whether these nodes may be all of some repository's voters."""
        return any(len(nodes) >= count for count in self._fewest_voters_near(nodes))

    def _fewest_voters_near(self, nodes: Collection[NodeId]) -> Iterator[int]:
        return map(self.current.fewest_voters, set(map(self.region_of, nodes)))

    def __contains__(self, sender: object) -> bool:
        """Whether messages from this sender are accepted."""
        return sender in self.public_keys

    def configured(self, node: NodeId) -> bool:
        """Whether the ``members`` setting names this node."""
        return node in self._configured

    @property
    def joined(self) -> bool:
        """Whether this node belongs to an existing cluster, and so must never found a new one."""
        return self._config.existing_cluster or self.current.grown

    def state(self, node: NodeId) -> NodeRecordState | None:
        record = self.current.nodes.get(node)
        return None if record is None else record.state

    def place(self, key: str, region: str = "") -> tuple[NodeId, ...]:
        """Returns the target voters for this placement id, best first. If the region has no active
        node, the voters are chosen from the home region."""
        region = region if region in self._candidates else self.home
        copies = self._wanted_voters[region]
        if key == ACCESS_REPOSITORY.key:
            copies = max(copies, ACCESS_VOTERS)
        return place(key, self._candidates[region], copies)

    def place_read_replicas(self, key: str, region: str) -> tuple[NodeId, ...]:
        """The nodes of that region that should keep a non-voting copy."""
        return place(key, self._candidates.get(region, ()), self.current.read_replicas)

    def check_region(self, region: str) -> None:
        """Raises ``RecordRefused`` unless the region has an active node."""
        if region not in self._candidates:
            raise RecordRefused(
                f"there is no region {region[:40]!r}; this cluster has: {', '.join(self.regions)}"
            )

    def first_list(self, replicas: int | None = None) -> NodeList:
        """Returns the list to write when ``gitquorum/access`` has none."""
        if self.from_list:
            return self.current
        return replace(self.current, version=1, replicas=replicas)

    # ------------------------------------------------------------ changes

    def subscribe(self, changed: Callable[[], None]) -> None:
        """``changed`` is called after each change, in the order of subscription."""
        self._subscribers.append(changed)

    async def adopt(self, decided: NodeList) -> None:
        """Switches to a node list, unless a later list is already known."""
        async with self._adopting:
            if self.from_list:
                if not decided.supersedes(self.current):
                    return
                decided = decided.with_new_keys_of(self.current)
            try:
                if self._save is not None:
                    await self._save(decided)
            except OSError as error:  # it must be possible to drain a node whose disk is full
                log.error("list of nodes not saved", error=str(error))
            self._set(decided)
            log.info("list of nodes changed", version=decided.version, members=len(self.members))
            self._notify()

    def trust(self, node: NodeId, record: NodeRecord) -> None:
        """Accepts messages from a node that has presented a voucher (I6), so that the node can
        deliver the list of nodes."""
        self._vouched[node] = record
        self._set(self.current)
        self._notify()

    def use_address(self, node: NodeId, url: str, actor: str) -> None:
        """Sends to a member at ``url`` from now on, without a majority.
        The caller must have checked that it answers there."""
        listed = self.current.nodes[node]
        replaces = _merged(listed, self._configured.get(node)).url
        self.provisional[node] = ProvisionalAddress(url, listed.url, replaces, actor)
        self._set(self.current)
        log.info("peer address changed", peer=node, url=url)
        self._notify()

    def _notify(self) -> None:
        for changed in self._subscribers:
            changed()

    @property
    def encoded(self) -> bytes:
        return encode_nodes(self.current) if self.from_list else b""

    def update_for(self, peer: NodeId) -> bytes:
        """Returns the list to send in a heartbeat to ``peer``, or empty bytes if the peer already
        has it."""
        return self.encoded if self._peer_versions.get(peer, 0) < self.version else b""

    async def observe(self, peer: NodeId, heartbeat: Ping | Pong) -> None:
        # A peer that does not know this node is sent the node list, whichever version it has.
        knows_me = self._config.me in heartbeat.members
        self._peer_versions[peer] = heartbeat.nodes_version if knows_me else 0
        if heartbeat.nodes:
            try:
                await self.adopt(decode_nodes(heartbeat.nodes))
            except RecordRefused as error:
                log.error("list of nodes not readable", reason=str(error))


def _merged(listed: NodeRecord, configured: NodeRecord | None) -> NodeRecord:
    if configured is None:
        return listed
    has_retired_key = not set(listed.retired_keys).isdisjoint(configured.public_keys)
    outdated = listed.state == "removed" or has_retired_key
    keys = listed.public_keys if outdated else configured.public_keys
    retired = tuple(dict.fromkeys((*listed.retired_keys, *configured.retired_keys)))
    return replace(
        listed,
        url=listed.address(configured.url),
        public_keys=tuple(key for key in keys if key not in retired),
        retired_keys=retired,
    )

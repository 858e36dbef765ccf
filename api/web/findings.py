"""Runs the checks of ``doctor`` on what this node knows, for cluster admins.
It contacts no peer."""

from dataclasses import dataclass

from api.rest.delivery.hooks import shown_hook
from api.rest.delivery.mirrors import shown_mirror
from api.rest.operations.expiries import shown_expiring
from api.rest.operations.health import ACCESS_UNKNOWN, health_of, why_not_ready
from api.rest.operations.nodes import shown_nodes
from api.rest.operations.restoration import shown_restoration
from api.rest.repositories.outposts import shown_outposts
from node.cluster.peers.heartbeats import PeerState
from node.common.answers.nodes import Health
from node.common.platform.installation import Installation, installation_of
from node.config import Config
from node.records.catalog.restoration import restoration_of
from node.service.checks import nodes
from node.service.checks.backups import scheduled_backups
from node.service.checks.check import Check, NodeStatus
from node.service.checks.expiries import of_expiring
from node.service.checks.health import of_health
from node.service.checks.mirrors import of_mirrors
from node.service.checks.outposts import of_outpost
from node.service.checks.restoration import of_restoration
from node.service.checks.webhooks import of_webhooks
from node.service.facade import Service
from node.service.health.machine import Sample

CHECKED_MAX = 50
"""How many webhooks, mirrors and outposts are checked."""


@dataclass(frozen=True, slots=True)
class _Member:
    """Implements ``CheckedNode`` for a reader in a browser."""

    id: str
    url: str

    @property
    def address(self) -> str:
        return self.url

    @property
    def installation(self) -> Installation:
        return installation_of(self.id, self.url)

    @property
    def is_here(self) -> bool:
        return self.installation.kind == "local"


def findings(service: Service, config: Config, sample: Sample) -> list[Check]:
    """Returns the results of all checks, with the problems first."""
    state = service.status.state()
    refusal = why_not_ready(state, "write") or ("" if service.access.known else ACCESS_UNKNOWN)
    reason = state.problem or refusal
    me = _Member(config.me, config.urls[config.me])
    statuses = {me: _status(me, health_of(service, state, sample), reason, ready=not refusal)}
    found = []
    for peer in state.peers:
        member = _Member(peer.node, peer.url)
        is_heard = peer.node in service.overview.heard
        statuses[member] = _of_peer(member, peer, is_heard=is_heard)
        if is_heard and peer.state != "alive":
            detail = f"{peer.node} cannot vote: {peer.reason}"
            found.append(Check("nodes", "problem", detail, "for the fix, run: gitquorum doctor"))

    found += nodes.nodes_reachable(statuses) + of_health(statuses) + scheduled_backups(statuses)
    if nodes.is_full(statuses[me]):
        found.append(nodes.disk_full(me.id, reason))
    if sample.rescued:
        rescued = nodes.rescued_repositories(me.id, sample.rescued)
        found.append(rescued.at(me, me.installation.run(nodes.RESCUE)))
    found += _of_records(service, me)
    return sorted(found, key=lambda each: each.state != "problem")


def _of_records(service: Service, me: _Member) -> list[Check]:
    listed = shown_nodes(service.nodes.report())
    found = nodes.enough_copies(listed, local=me.is_here) + nodes.zones_known(listed)
    found += of_restoration(shown_restoration(restoration_of(service.access.state.lists)))
    found += of_expiring(shown_expiring(service.expiries.latest))
    found += of_webhooks(map(shown_hook, service.hooks.overview(CHECKED_MAX)))
    mirrors = service.mirrors.overview(CHECKED_MAX)
    found += of_mirrors([shown_mirror(each) for each in mirrors if each.state != "unknown"])
    for outpost in shown_outposts(service.outposts.page("", CHECKED_MAX)):
        found += of_outpost(outpost, outpost["state"])
    return found


def _of_peer(member: _Member, peer: PeerState, *, is_heard: bool) -> NodeStatus:
    """A heartbeat carries no health report, so it shows only that the peer runs."""
    if peer.state == "alive" or is_heard:
        return _status(member, Health(node_id=peer.node), "", ready=True)
    cause = peer.reason.removeprefix(f"{peer.node} cannot be reached: ")
    return _status(member, None, f"this node cannot reach {peer.node}: {cause}", ready=False)


def _status(member: _Member, health: Health | None, reason: str, *, ready: bool) -> NodeStatus:
    answers = health is not None
    return NodeStatus(
        id=member.id,
        url=member.url,
        pid=None,
        running=answers,
        serving=answers,
        ready=ready,
        reason=reason,
        health=health,
    )

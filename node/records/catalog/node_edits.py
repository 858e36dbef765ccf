"""Pure functions that change the list of nodes.
Each returns the new list, or raises an error that suggests what to do."""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from node.protocol.model.ids import NodeId
from node.records.access.records import RecordRefused
from node.records.catalog.nodes import Invitation, NodeList, NodeRecord, NodeRecordState

MEMBERS_MAX = 64
"""The cluster size is limited because every pair of nodes exchanges heartbeats."""
WEIGHT_MIN = 0.01
WEIGHT_MAX = 100.0
ZONE_PATTERN = r"^[A-Za-z0-9._-]{0,63}$"
REGION_PATTERN = r"^[a-z][a-z0-9-]{0,31}$"
"""A region's name has to fit into ref names and repository ids."""
ACTIVE_MIN = 3
"""If ``replicas`` is ``all``, a drain must leave at least this many active nodes."""


class NodeChangeRefused(Exception):
    """The change is not allowed in the cluster's current state. Nothing was changed."""


class NodeAbsent(NodeChangeRefused):
    """No member has this name."""


def member(nodes: NodeList, node: NodeId) -> NodeRecord:
    record = nodes.nodes.get(node)
    if record is None or record.state == "removed":
        raise NodeAbsent(f"{node} is not a member of this cluster; see: gitquorum node list")
    return record


def add(nodes: NodeList, node: NodeId, record: NodeRecord) -> NodeList:
    """Adds a node in the joining state.
    Adding it again with the same address and key changes nothing."""
    known = nodes.nodes.get(node)
    if known is not None and (known.url, known.public_keys) == (record.url, record.public_keys):
        return nodes
    _check_new(nodes, node, record)
    return _with(nodes, node, replace(record, state="joining"))


def invite(nodes: NodeList, node: NodeId, invitation: Invitation, now_s: int) -> NodeList:
    """Adds an invitation, replacing any earlier one for the same name, and drops expired
    invitations."""
    _check_new(nodes, node, invitation.record)
    valid = {name: each for name, each in nodes.invitations.items() if each.expires_at_s >= now_s}
    return replace(nodes, invitations={**valid, node: invitation})


def activate(nodes: NodeList, node: NodeId) -> NodeList:
    """Marks a ``joining`` or ``gone`` node as active.
    Called once the other nodes can reach the node."""
    if node not in nodes.having("joining", "gone"):
        return nodes
    return replace(_in_state(nodes, node, "active"), invitations=_without(nodes.invitations, node))


def mark_gone(nodes: NodeList, node: NodeId) -> NodeList:
    """Marks a node as gone, provided that other nodes in its region can store its copies. Only one
    node per region can be gone at a time. Otherwise a failed network switch could trigger so much
    copying that the remaining disks fill up."""
    region = nodes.region_of(node)
    active = nodes.within(region, "active")
    needed = nodes.replicas if region == nodes.home else max(1, nodes.read_replicas)
    can_be_spared = needed is not None and len(active) > needed
    if node not in active or nodes.within(region, "gone") or not can_be_spared:
        return nodes
    return _in_state(nodes, node, "gone")


def drain(nodes: NodeList, node: NodeId) -> NodeList:
    if member(nodes, node).state == "joining":
        raise NodeChangeRefused(
            f"{node} is still joining and stores nothing; to cancel the join: "
            f"gitquorum node remove {node}"
        )
    _check_home_can_spare(nodes, node, f"draining {node}")
    return _in_state(nodes, node, "draining")


def _check_home_can_spare(nodes: NodeList, node: NodeId, change: str) -> None:
    """Checks that enough nodes remain in the home region.
    Other regions need none, as the home region takes over for them."""
    active = nodes.within(nodes.home, "active")
    needed = nodes.replicas or ACTIVE_MIN
    if node in active and len(active) <= needed:
        raise NodeChangeRefused(
            f"{change} would leave too few active nodes ({len(active) - 1}) for {needed} replicas: "
            "add a node first, or lower the number with: gitquorum node replicas N"
        )


def stop_draining(nodes: NodeList, node: NodeId) -> NodeList:
    state = member(nodes, node).state
    if state not in ("active", "draining"):
        raise NodeChangeRefused(
            f"{node} is {state}, not draining; "
            "it will become active once the other nodes can reach it"
        )
    return _in_state(nodes, node, "active")


def remove(nodes: NodeList, node: NodeId) -> NodeList:
    """Removes a node. The caller must check that it is not a voter.
    A node that was never active is dropped from the list."""
    if node in nodes.invitations or node in nodes.having("joining"):
        return replace(
            nodes, nodes=_without(nodes.nodes, node), invitations=_without(nodes.invitations, node)
        )
    if node in nodes.having("removed"):
        return nodes
    record = member(nodes, node)
    if record.state == "active":
        raise NodeChangeRefused(f"{node} is active; first run: gitquorum node drain {node} --watch")
    return _with(
        nodes, node, NodeRecord("", (), (*record.retired_keys, *record.public_keys), "removed")
    )


def update(nodes: NodeList, node: NodeId, record: NodeRecord) -> NodeList:
    """Replaces a node's record, but keeps its state."""
    _check(nodes, node, record)
    if record.region not in ("", nodes.home):
        _check_home_can_spare(nodes, node, f"taking {node} out of the home region ({nodes.home})")
    return _with(nodes, node, replace(record, state=member(nodes, node).state))


def replace_keys(nodes: NodeList, node: NodeId, key: str, former: tuple[str, ...]) -> NodeList:
    """Gives a member a new key, and retires its ``former`` keys.
    Refuses if it has got yet another key meanwhile."""
    record = member(nodes, node)
    if record.public_keys == (key,):
        return nodes
    if not set(former).isdisjoint(record.retired_keys):
        raise NodeChangeRefused(f"{node} has been replaced meanwhile")
    retired = tuple(sorted({*record.retired_keys, *record.public_keys, *former}))
    replaced = replace(record, public_keys=(key,), retired_keys=retired)
    _check(nodes, node, replaced)
    return _with(nodes, node, replaced)


def move(nodes: NodeList, node: NodeId, url: str, *overridden: str) -> NodeList:
    """Records that a node answers at ``url``, which from now on replaces its old and its
    ``overridden`` addresses in ``members``. The list may still give ``url`` to another node, or two
    nodes could never swap their addresses."""
    record = member(nodes, node)
    former = {*record.former_urls, record.url, *overridden} - {url}
    return _with(nodes, node, replace(record, url=url, former_urls=tuple(sorted(former))))


def set_replicas(nodes: NodeList, replicas: int | None) -> NodeList:
    """Sets the number of replicas.
    If that exceeds the number of nodes, every node stores a copy until the cluster grows."""
    if replicas is not None and not 1 <= replicas <= MEMBERS_MAX:
        raise RecordRefused(f"the number of replicas must be between 1 and {MEMBERS_MAX}, or all")
    return replace(nodes, replicas=replicas)


def with_former_replicas(before: NodeList, after: NodeList) -> NodeList:
    """Notes in ``after`` the regions whose repositories may have fewer voters than it wants."""
    before = replace(before, former_replicas=after.former_replicas)
    former: dict[str, int] = {}
    for node in before.having("active"):
        region = after.region_of(node)
        count = before.fewest_voters(before.region_of(node))
        if count < former.get(region, after.wanted_voters(region)):
            former[region] = count
    return replace(after, former_replicas=former)


def without_former_replicas(nodes: NodeList, version: int) -> NodeList:
    """Records that every repository has the voters that this version of the list wants."""
    return replace(nodes, former_replicas={}) if nodes.version == version else nodes


def set_read_replicas(nodes: NodeList, count: int) -> NodeList:
    if not 0 <= count <= MEMBERS_MAX:
        raise RecordRefused(f"the number of read replicas must be between 0 and {MEMBERS_MAX}")
    return replace(nodes, read_replicas=count)


def set_home(nodes: NodeList, region: str) -> NodeList:
    """Makes ``region`` the home region.
    If the cluster has only one region and the name is new, that region is renamed."""
    _check_region(region)
    if region == nodes.home:
        return nodes
    check_known(nodes, region, "")
    members = nodes.within(nodes.home, "joining", "active", "draining", "gone")
    moves = any(record.region == region for record in nodes.nodes.values())
    active = len(nodes.within(region, "active"))
    needed = nodes.replicas or ACTIVE_MIN
    if moves and active < needed:
        raise NodeChangeRefused(
            f"{region} has too few active nodes ({active}) for {needed} replicas: "
            "add a node there first"
        )
    labeled = {
        node: replace(nodes.nodes[node], region=nodes.home if moves else "") for node in members
    }
    return replace(nodes, nodes={**nodes.nodes, **labeled}, home=region)


def check_known(nodes: NodeList, region: str, advice: str) -> None:
    """Refuses an unknown region name as a likely typo.
    The check applies only if the cluster has several regions."""
    records = (*nodes.nodes.values(), *(each.record for each in nodes.invitations.values()))
    known = {record.region or nodes.home for record in records}
    if region and len(known) > 1 and region not in known:
        raise RecordRefused(
            f"there is no region {region[:40]!r}; this cluster has: "
            f"{', '.join(sorted(known))}{advice}"
        )


def _check_region(region: str) -> None:
    if not re.fullmatch(REGION_PATTERN, region):
        raise RecordRefused(
            "invalid region name: must be at most 32 lower-case letters, digits or '-', "
            "and begin with a letter"
        )


def _check_new(nodes: NodeList, node: NodeId, record: NodeRecord) -> None:
    if node in nodes.having("removed"):
        raise NodeChangeRefused(
            f"{node} was removed, and its name cannot be reused: choose another name"
        )
    if node in nodes.nodes:
        raise NodeChangeRefused(f"the name {node} is in use: choose another")
    if len(nodes.nodes) - len(nodes.having("removed")) >= MEMBERS_MAX:
        raise NodeChangeRefused(f"a cluster can have at most {MEMBERS_MAX} nodes")
    _check(nodes, node, record)


def _check(nodes: NodeList, node: NodeId, record: NodeRecord) -> None:
    if not re.fullmatch(ZONE_PATTERN, record.zone):
        raise RecordRefused(
            "invalid zone name: must be at most 63 letters, digits, '.', '_' or '-'"
        )
    if record.region:
        _check_region(record.region)
    if not WEIGHT_MIN <= record.weight <= WEIGHT_MAX:
        raise RecordRefused(f"a weight must be between {WEIGHT_MIN:g} and {WEIGHT_MAX:g}")
    keys = set(record.public_keys)
    if keys.intersection(record.retired_keys):
        raise NodeChangeRefused("this key is retired; make a new one with: gitquorum node-key FILE")
    new_url = node not in nodes.nodes or nodes.nodes[node].url != record.url
    for name, other in _without(nodes.nodes, node).items():
        if new_url and other.url == record.url:
            raise NodeChangeRefused(
                f"{record.url} is already the address of {name}: use another host name or port. "
                f"If {name} is lost, a new machine can take its place: "
                f"gitquorum node replace {name}"
            )
        if keys.intersection((*other.public_keys, *other.retired_keys)):
            raise NodeChangeRefused(
                f"this key belongs to {name}; make a new one with: gitquorum node-key FILE"
            )


def _in_state(nodes: NodeList, node: NodeId, state: NodeRecordState) -> NodeList:
    return _with(nodes, node, replace(nodes.nodes[node], state=state))


def _with(nodes: NodeList, node: NodeId, record: NodeRecord) -> NodeList:
    return replace(nodes, nodes={**nodes.nodes, node: record})


def _without[Value](values: Mapping[NodeId, Value], node: NodeId) -> dict[NodeId, Value]:
    return {name: value for name, value in values.items() if name != node}

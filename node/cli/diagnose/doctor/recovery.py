"""Checks for a cluster that cannot heal by itself, because nodes or disks are lost.

Recovery has several steps, and each run of ``doctor`` gives the commands for the next one:

1. Fixes that bring a node back come first, because they lose nothing. Other checks propose those.
2. A node that cannot rejoin by itself is told to copy the data of the working nodes.
3. Lost nodes are drained. If the cluster cannot spare a lost node, that node is set up again and
   rejoins.
4. Repositories that have lost their majority continue from their newest copy.
5. The lost nodes are removed.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from node.cli.client.copies import copies
from node.cli.client.errors import CommandError
from node.cli.client.records import record
from node.cli.client.rest import NodeSilent
from node.cli.deploy.local.folders import is_lost
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.running.availability import Availability
from node.common.text.wording import counted, some
from node.protocol.model.quorum import blocking
from node.protocol.model.reasons import Reason, from_code
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.node_edits import ACTIVE_MIN
from node.records.catalog.references import reference
from node.service.checks.check import Check, Loss
from node.service.checks.nodes import disk_full
from node.service.quorum_loss.reports import Stored
from node.service.repositories.snapshot_reports import Copy

AGAIN = "then run doctor again"


def way_out(cluster: Availability, *, blocked: bool) -> list[Check]:
    """Suggests the next recovery step.
    ``blocked`` suppresses steps that lose data, because another fix may revive a node."""
    if not cluster.members:
        return []
    lost = [name for name in cluster.silent if not _can_start(cluster, name)]
    stuck = {
        name: why
        for name in (*cluster.rejoining, *cluster.restoring)
        if (why := cluster.cannot_rejoin(name))
    }
    stranded = _stranded(cluster)
    if blocked or lost != cluster.silent or any(name not in stuck for name in cluster.rejoining):
        later = [f"{name} cannot rejoin: {why}" for name, why in stuck.items()]
        if lost:
            later.append(_lost(cluster, lost))
        fix = f"solve the other problems first, or wait for the nodes that are rejoining; {AGAIN}"
        return [
            Check("recovery", "problem", detail, fix) for detail in (*later, stranded) if detail
        ]

    first = _first_to_rejoin(cluster, list(stuck))
    if first:
        return [_rejoin(cluster, first, stuck[first])]
    needed = _indispensable(cluster, lost)
    if needed:
        return [_replace(cluster, needed)]
    active = [name for name in lost if name in cluster.having("active")]
    if active:
        return [_drain(cluster, lost, active)]
    if stranded:
        return [_recover(cluster, stranded)]
    if lost:
        return [_remove(cluster, lost)]
    return _moves(cluster) + _lost_history(cluster)


def full_disk(cluster: Availability, name: str, reason: str, *, may_drain: bool) -> Check:
    """Suggests a fix for a full disk.
    ``may_drain`` is true if nothing else is wrong, so the repositories can be moved."""
    place = cluster.by_id[name]
    check = disk_full(name, reason) if place.address else disk_full(name, reason, str(place.data))
    can_drain = may_drain and cluster.has_majority and name in cluster.members
    if not can_drain or _too_few(cluster, [name]):
        return check

    fix = f"{check.fix}; or move its repositories to other nodes, and remove it"
    commands = _node(cluster, f"drain {name} --watch", f"remove {name} --yes")
    return replace(check, fix=fix, commands=commands)


# ---------------------------------------------------------------- the steps


def _first_to_rejoin(cluster: Availability, stuck: Sequence[str]) -> str | None:
    for each in cluster.stranded:
        if each.rolled_back in stuck and cluster.has_majority:
            return each.rolled_back

    # A rejoin cannot restore a repository if all its copies are lost. Recovery step 4 abandons such
    # a repository.
    candidates = set(cluster.rejoining)
    for each in cluster.stranded:
        if each.source and cluster.has_majority:
            candidates.update(each.unrestored)
    return next((name for name in stuck if name in candidates), None)


def _rejoin(cluster: Availability, name: str, why: str) -> Check:
    sources = ",".join(sorted(set(cluster.working) - {name})) or "none"
    absent = sorted({*cluster.silent, *cluster.rejoining, *cluster.restoring})
    fix = (
        f"bring back the data of {', '.join(absent)}; if lost for good, "
        f"continue with what is left, and {AGAIN}"
    )
    command = f"gitquorum rejoin --node {name} --from {sources} --accept-loss --yes"
    return Check(
        "rejoin", "problem", f"{name} cannot rejoin: {why}", fix, (command,), rejoin_losses(cluster)
    )


def rejoin_losses(cluster: Availability) -> tuple[Loss, ...]:
    """Returns what may be lost if the cluster continues with the data of its working nodes."""
    if cluster.survey and cluster.survey["version"]:
        return _losses(cluster, cluster.stranded)
    return _unlisted_losses(cluster)


def _replace(cluster: Availability, needed: Sequence[str]) -> Check:
    if cluster.has_majority:
        detail = f"{_silent(needed)}, and no other node can take the copies"
    else:
        detail = f"{_silent(needed)}, and the other nodes are too few to change the cluster"
    fix = f"{_bring_back(cluster, needed)}; if lost for good, "
    places = [cluster.by_id[name] for name in needed if name in cluster.by_id]
    command = f"gitquorum node replace {' '.join(needed)}"
    problem = partial(Check, "lost nodes", "problem", detail)

    if len(places) == len(needed) and all(map(is_lost, places)):
        return problem(
            f"{fix}start again with a new key and no data, and {AGAIN}", (f"{command} --yes",)
        )
    if len(places) < len(needed) or any(place.installation.kind != "systemd" for place in places):
        return problem(
            f"{fix}start again with the saved keys and no data "
            f"(see: gitquorum manual run/recovery), and {AGAIN}"
        )
    fix += (
        f"set up new machines under the same names with the commands that this prints, and {AGAIN}"
    )
    if cluster.has_majority:
        return problem(fix, (f"{command} --yes",))
    return problem(fix, (f"{command} --accept-loss --yes",), rejoin_losses(cluster))


def _drain(cluster: Availability, lost: Sequence[str], active: Sequence[str]) -> Check:
    fix = (
        f"{_bring_back(cluster, active)}; if lost for good, "
        f"copy the repositories to other nodes, and {AGAIN}"
    )
    detail = _lost(cluster, lost)
    commands = _node(cluster, *(f"drain {name}" for name in active))
    return Check("lost nodes", "problem", detail, fix, commands)


def _recover(cluster: Availability, detail: str) -> Check:
    lines = dict.fromkeys(line for each in cluster.stranded for line in each.commands)
    # A rejoin command already has --node. Adding a second --node would make the wrong node rejoin.
    commands = (
        line if " --node " in line else f"{line} --node {cluster.working[0]}" for line in lines
    )
    fix = (
        "bring back the missing voters; if they are switched off for good, "
        f"continue from the newest copies, and {AGAIN}"
    )
    return Check(
        "repositories", "problem", detail, fix, tuple(commands), _losses(cluster, cluster.stranded)
    )


def _remove(cluster: Availability, lost: Sequence[str]) -> Check:
    detail = f"{_silent(lost)}, and will count towards the cluster's majority until removed"
    commands = _node(cluster, "list --watch", *(f"remove {name} --yes" for name in lost))
    fix = f"{_bring_back(cluster, lost)}; if lost for good, remove"
    return Check("lost nodes", "problem", detail, fix, commands)


def _moves(cluster: Availability) -> list[Check]:
    """Reports individual moves and joins that fail even though all nodes answer."""
    found = [_not_added(cluster.by_id[name]) for name in cluster.unlisted]
    for name, each in cluster.members.items():
        is_unreachable = from_code(each["problem_code"]) is Reason.UNREACHABLE
        if each["state"] == "joining" and is_unreachable:
            fix = "check the network between the nodes, or cancel the join"
            commands = _node(cluster, f"remove {name} --yes")
            found.append(
                Check("nodes", "problem", f"{name} cannot join: {each['problem']}", fix, commands)
            )
        elif (
            each["problem"] and name in cluster.working and each["state"] in ("active", "draining")
        ):
            fix = "remove that cause; the node tries again within a minute"
            found.append(Check("moves", "problem", f"{name} cannot move {each['problem']}", fix))
        elif each["state"] == "draining" and cluster.survey and cluster.survey["settled"]:
            fix = (
                f"gitquorum node remove {name}, or to use it again: "
                f"gitquorum node drain {name} --stop"
            )
            found.append(Check("moves", "note", f"{name} is drained", fix))
    return found


def _not_added(node: ClusterNode) -> Check:
    detail = f"{node.id} runs, but has not been added to the cluster"
    if node.address:
        fix = "add it with gitquorum node add --key (see: gitquorum manual run/scaling#add-a-node)"
        return Check("nodes", "problem", detail, fix)
    return Check("nodes", "problem", detail, "gitquorum up", ("gitquorum up",))


# ---------------------------------------------------------------- nodes


def _can_start(cluster: Availability, name: str) -> bool:
    """Whether the node's folder is on this machine."""
    place = cluster.by_id.get(name)
    return place is not None and not place.address and not is_lost(place)


def _indispensable(cluster: Availability, lost: Sequence[str]) -> list[str]:
    """The lost nodes that cannot be drained."""
    members = [name for name in lost if name not in cluster.having("joining")]
    if cluster.has_majority:
        return _too_few(cluster, members)
    for each in cluster.stranded:
        if each.id == ACCESS_REPOSITORY.key:
            return [name for name in members if name in each.voters]
    return members


def _too_few(cluster: Availability, leaving: Sequence[str]) -> list[str]:
    """Returns the nodes in ``leaving`` whose removal would leave the home region with fewer nodes
    than replicas."""
    assert cluster.survey is not None, "it has members"
    home = [
        name
        for name in cluster.having("active")
        if cluster.members[name]["region"] == cluster.survey["home"]
    ]
    needed = ACTIVE_MIN if cluster.survey["replicas"] == "all" else cluster.survey["replicas"]
    spare = max(0, len(home) - needed)
    return [name for name in leaving if name in home][spare:]


def _lost(cluster: Availability, lost: Sequence[str]) -> str:
    """Explains why the cluster does not replace the copies of the lost nodes by itself."""
    active = [name for name in lost if name in cluster.having("active")]
    regions = [
        cluster.members[name]["region"] for name in lost if name in cluster.having("active", "gone")
    ]
    if not active:
        return _silent(lost)
    if len(regions) > len(set(regions)):
        return (
            f"{_silent(lost)}; the cluster replaces the copies of only one silent node of a "
            "region by itself"
        )
    return (
        f"{_silent(lost)}; the copies are not replaced before replace_after_s has passed, "
        "and only if a node is spare"
    )


def _silent(names: Sequence[str]) -> str:
    return f"{', '.join(names)} {'does' if len(names) == 1 else 'do'} not answer"


def _bring_back(cluster: Availability, names: Sequence[str]) -> str:
    places = (cluster.by_id.get(name) for name in names)
    folders = [str(place.folder) for place in places if place and not place.address]
    if folders:
        return f"put back {', '.join(folders)}"
    return f"start {', '.join(names)}, or restore the network"


def _node(cluster: Availability, *arguments: str) -> tuple[str, ...]:
    """Builds ``gitquorum node`` commands that contact a working node, preferably a node that is not
    being removed."""
    named = {word for each in arguments for word in each.split()}
    staying = [name for name in cluster.working if name not in named]
    contacts = staying or cluster.working
    return tuple(f"gitquorum node {each} --node {contacts[0]}" for each in arguments)


# ---------------------------------------------------------------- repositories


def _stranded(cluster: Availability) -> str:
    found = cluster.stranded
    if not found:
        return ""
    names = some([each.reference for each in found], shown=3)
    missing = sorted(
        {node for each in found for node in each.voters if node not in cluster.intact(each)}
    )
    return (
        f"{counted(len(found), 'repository has', 'repositories have')} no majority without "
        f"{', '.join(missing)}: {names}"
    )


def _lost_history(cluster: Availability) -> list[Check]:
    """Reports lost history. All members are up at this point, so any history that cannot be
    downloaded is permanently lost."""
    lacking: dict[str, dict[str, Copy]] = {}
    for name in cluster.lacking_history:
        with suppress(CommandError, NodeSilent):
            for copy in copies(cluster.by_id[name].url, lambda each: each.history_missing):
                lacking.setdefault(copy.id, {})[name] = copy
    found = []
    for holders in lacking.values():
        source, copy = max(holders.items(), key=_rank)
        if holders.keys() >= set(copy.voters.nodes):
            found.append(_new_history(copy, source, cluster.by_id[source].url))
    return found


def _rank(holder: tuple[str, Copy]) -> tuple[int, bool]:
    """Prefers the newest copy, and among those a voter's."""
    name, copy = holder
    return copy.position.version, name in copy.voters.nodes


def _new_history(copy: Copy, source: str, url: str) -> Check:
    detail = (
        "no node has the complete record of past pushes to "
        f"{reference(copy.id, copy.name, copy.state)}; its refs are intact"
    )
    if copy.id == ACCESS_REPOSITORY.key or copy.state not in ("live", "trash"):
        fix = "bring back a disk that has it, or restore a backup into a new cluster"
        return Check("history", "problem", detail, fix)

    commands = [f"gitquorum repo recover --id {copy.id} --from {source} --accept-loss"]
    if copy.state == "live" and not _is_archived(url, copy.name):
        commands = [
            f"gitquorum repo edit {copy.name} --archived",
            *commands,
            f"gitquorum repo edit {copy.name} --no-archived",
        ]
    fix = (
        "bring back a disk that has it, or give up the rest of that record and the LFS locks, "
        "and begin a new one"
    )
    return Check("history", "problem", detail, fix, tuple(commands))


def _is_archived(url: str, name: str) -> bool:
    with suppress(CommandError, NodeSilent):
        return bool(record(url, name.lower(), entries=False).get("archived"))
    return False


def _losses(cluster: Availability, repositories: Sequence[Stored]) -> tuple[Loss, ...]:
    """Returns the possible losses.
    A repository loses nothing if every majority of its voters includes an intact voter."""
    return tuple(
        Loss(each.id, f"{each.name}@{each.region}" if each.region else each.reference, each.version)
        for each in repositories
        if each.state in ("live", "trash", "outpost")
        and len(cluster.intact(each)) < blocking(len(each.voters))
    )


def _unlisted_losses(cluster: Availability) -> tuple[Loss, ...]:
    """Returns the possible losses in a cluster that has lost its majority before it could build its
    lists. Its nodes cannot name their repositories."""
    if len(cluster.working) >= blocking(len(cluster.members)):
        return ()
    return (Loss("*", "any repository", 0),)

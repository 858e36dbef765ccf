"""Adds, drains and removes nodes while the other faults strike.
The cluster has four to six members in the home region."""

import asyncio
import time

from tests.longruns.nemesis.faults import Kind, Scene
from tests.longruns.nemesis.faulty_cluster import (
    NUMBERS_MAX,
    PATIENCE_S,
    PLACED_NODES,
    FaultyCluster,
)

DRAIN_S = 30.0
"""How long to wait for a node to drain before removing it.
After a timeout, the removal is retried later."""


async def add(scene: Scene) -> int:
    """Adds a new node. Other faults may strike the node as soon as it serves requests."""
    cluster = scene.cluster
    if len(cluster.at_home) > len(PLACED_NODES) or len(cluster.nodes) == NUMBERS_MAX:
        return 0
    node = await cluster.new_machine()
    await _insist(
        scene,
        "POST",
        "/-/nodes",
        {"node_id": node.name, "url": cluster.listed_url(node), "public_key": node.key},
    )
    await cluster.ready(node.number)
    cluster.enlist(node.number)
    # Until they restart, nodes in the second region would reach the new node without the
    # inter-region link.
    if cluster.far:
        async with cluster.fault_groups["nodes"]:
            await cluster.restart(*cluster.far)
    return 1


async def drain(scene: Scene) -> int:
    """Starts draining a node. One time in four, the operator then cancels the drain."""
    cluster = scene.cluster
    if cluster.draining or len(cluster.at_home) < len(PLACED_NODES):
        return 0
    cluster.draining = scene.rng.choice(cluster.at_home)
    path = f"/-/nodes/node-{cluster.draining}"
    await _insist(scene, "PATCH", path, {"draining": True})
    if scene.rng.random() < 0.25:
        await scene.hold()
        await _insist(scene, "PATCH", path, {"draining": False})
        cluster.draining = 0
    return 1


async def remove(scene: Scene) -> int:
    """Removes the draining node, and kills it permanently as soon as the cluster allows the
    removal."""
    cluster = scene.cluster
    give_up_at = time.monotonic() + DRAIN_S
    while cluster.draining and time.monotonic() < give_up_at:
        # A concurrent fault could wait forever for the removed node.
        async with cluster.fault_groups["nodes"]:
            if await _removed(scene):
                await cluster.retire(cluster.draining)
                cluster.draining = 0
                return 1
        await asyncio.sleep(1.0)
    return 0


async def _removed(scene: Scene) -> bool:
    cluster = scene.cluster
    cluster.sign_without(cluster.draining)
    return (
        await _insist(scene, "DELETE", f"/-/nodes/node-{cluster.draining}", None, (200, 404, 409))
        != 409
    )


async def _insist(
    scene: Scene, method: str, path: str, body: object, final: tuple[int, ...] = (200, 202)
) -> int:
    cluster = scene.cluster
    give_up_at = time.monotonic() + PATIENCE_S
    while True:
        through = scene.rng.choice(
            [number for number in cluster.members if number != cluster.draining]
        )
        status, answer = await cluster.ask(through, method, path, {}, body)
        if status in final:
            return status
        if status == 500 or time.monotonic() > give_up_at:
            raise RuntimeError(f"node-{through} answers {method} {path} with {status}: {answer}")
        await asyncio.sleep(0.5)


async def unfinished_moves(cluster: FaultyCluster) -> list[str]:
    """Waits, after the faults, until every repository has exactly its intended voters."""
    give_up_at = time.monotonic() + PATIENCE_S
    while True:
        status, listed = await cluster.get(cluster.members[0], "/-/nodes")
        well = status == 200 and all(
            each["reachable"] and each["state"] != "joining" for each in listed["nodes"]
        )
        if well and listed["settled"] and not listed["under_replicated"]:
            return []
        if time.monotonic() > give_up_at:
            return [f"repositories are still moving after {PATIENCE_S:g} s: {listed}"]
        await asyncio.sleep(1.0)


MEMBER_KINDS = tuple(Kind(act.__name__, "members", act, times=1) for act in (add, drain, remove))

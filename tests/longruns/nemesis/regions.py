"""Faults for a cluster with a second region behind a high-latency link."""

from tests.longruns.nemesis.faults import Kind, Scene
from tests.longruns.nemesis.proxy import Way

CUT_S = (2.0, 20.0)
"""The shortest and longest partition.
A disconnected outpost starts to accept pushes after 10 s, which lies in this range."""


async def cut_region(scene: Scene) -> int:
    """Cuts the link between the regions in both directions."""
    return await _cut(scene, to_home=True, from_home=True)


async def cut_region_one_way(scene: Scene) -> int:
    """Cuts the link between the regions in one direction."""
    to_home = scene.rng.random() < 0.5
    return await _cut(scene, to_home=to_home, from_home=not to_home)


async def kill_region(scene: Scene) -> int:
    """All nodes of the second region die at once."""
    cluster = scene.cluster
    scene.victims.update(cluster.far)
    await cluster.kill(*cluster.far)
    struck = sum(not cluster.nodes[number].alive for number in cluster.far)
    await scene.hold()
    await cluster.restart(*cluster.far)
    return struck


async def _cut(scene: Scene, *, to_home: bool, from_home: bool) -> int:
    """Cuts the inter-region link, and returns how much data was held back.
    Half of the time, also resets the connections."""
    network = scene.cluster.network
    links = [link for link in network.links if network.crosses(link.asker, link.asked)]
    before = network.count("held")
    try:
        for link in links:
            homeward, outward = (
                (Way.THERE, Way.BACK) if link.asker in network.far else (Way.BACK, Way.THERE)
            )
            directions = [homeward] if to_home else []
            if from_home:
                directions.append(outward)
            link.cut(*directions)
        await scene.hold(*CUT_S)
        if scene.rng.random() < 0.5:
            for link in links:
                link.reset()
    finally:
        for link in links:
            link.mend()
    return network.count("held") - before


REGION_KINDS = (
    Kind("cut-region", "wires", cut_region, times=3),
    Kind("cut-region-one-way", "wires", cut_region_one_way),
    Kind("kill-region", "nodes", kill_region, times=1),
)

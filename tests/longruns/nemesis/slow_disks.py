"""Faults that delay every sync of some nodes.
A slow node is still working, so they excuse no refusal."""

import time
from contextlib import AsyncExitStack

from tests.longruns.nemesis.faults import Kind, Scene
from tests.support.cluster import slow_syncs

DELAYS_S = (0.1, 0.1, 0.17, 0.17, 0.3, 0.3, 0.7, 1.5, 3.0)
STEP_S = (3.0, 8.0)
"""How long the nodes keep one delay."""
SLOW_S = (5.0, 15.0)
"""How long the disks are slow."""
ALONE_S = (30.0, 40.0)
"""The same without other faults. It includes the time in which earlier ones excuse a refusal."""


async def slow_disks(scene: Scene) -> int:
    """Slows the disks of one, two or all nodes, beside any other fault.
    Returns the number of delayed syncs."""
    return await _slowed(scene, SLOW_S)


async def slow_disks_alone(scene: Scene) -> int:
    """Slows disks while nodes and links have no other fault, so that no request may fail."""
    async with AsyncExitStack() as stack:
        # A change of members takes the first two in this order.
        for group in ("members", "nodes", "wires"):
            await stack.enter_async_context(scene.cluster.fault_groups[group])
        return await _slowed(scene, ALONE_S)


async def _slowed(scene: Scene, span_s: tuple[float, float]) -> int:
    rng = scene.rng
    members = scene.cluster.members
    folders = [
        scene.cluster.nodes[number].place.folder
        for number in rng.sample(members, rng.choice((1, 2, len(members))))
    ]
    before = slow_syncs.delayed(folders)
    until = time.monotonic() + rng.uniform(*span_s)
    with slow_syncs.slowed(folders, 0):
        while time.monotonic() < until:
            shared_s = rng.choice(DELAYS_S) if rng.random() < 0.7 else None
            for folder in folders:
                slow_syncs.set_delay(folder, shared_s or rng.choice(DELAYS_S))
            await scene.hold(*STEP_S)
    return slow_syncs.delayed(folders) - before


SLOW_KINDS = (
    Kind("slow-disks", "disks", slow_disks, "compiler", times=4, silences=False),
    Kind("slow-disks-alone", "disks", slow_disks_alone, "compiler", times=1, silences=False),
)

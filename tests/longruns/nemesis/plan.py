"""Chooses the order of faults from a seed. The choice is reproducible, but the timing is not.

Four groups of faults run concurrently, so that a node may die during a partition: one on nodes and
their data, one on the broker and network, one on the speed of disks, and one on the answers to
stock git. Each group runs all of its fault kinds in random order before repeating, so a short run
covers every kind. With placement, a fifth group changes the members.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from random import Random

from tests.longruns.nemesis.checks.refusals import Outage
from tests.longruns.nemesis.faults import BROKER_KINDS, KINDS, Kind, Scene
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.members import MEMBER_KINDS
from tests.longruns.nemesis.regions import REGION_KINDS
from tests.longruns.nemesis.slow_disks import SLOW_KINDS

PAUSE_S = (1.0, 5.0)
"""The pause between two faults of one group. During it, clients may see a healthy cluster."""
MEMBERS_PAUSE_S = (5.0, 20.0)

STALL_S = 0.3
"""A heartbeat needs several iterations of the proxies' event loop, so it times out if they take
this long."""
STALLED = "stalled links"

EXTRA_S = 180.0
"""A run is extended to retry the fault kinds that have not taken effect yet: by up to this time, or
half of its length."""


@dataclass
class Tally:
    """For each kind: how often it was tried, how often it took effect, and its total effect
    (messages, connections, etc.)."""

    tried: Counter[str] = field(default_factory=Counter)
    fired: Counter[str] = field(default_factory=Counter)
    effect: Counter[str] = field(default_factory=Counter)
    broken: list[str] = field(default_factory=list)
    """The faults from which the cluster did not recover."""
    outages: list[Outage] = field(default_factory=list)
    now: Callable[[], float] = time.monotonic
    """The clock of the outages."""

    def silent(self, kinds: Sequence[Kind]) -> list[str]:
        """Returns the kinds that never took effect."""
        return [kind.name for kind in kinds if not self.fired[kind.name]]


def chosen(
    names: Sequence[str], cluster: FaultyCluster, more: Sequence[Kind] = ()
) -> tuple[list[Kind], list[str]]:
    """Returns the requested fault kinds that this machine supports, and the reason for skipping
    each of the others."""
    known = (
        *KINDS,
        *BROKER_KINDS * cluster.broker,
        *SLOW_KINDS,
        *MEMBER_KINDS * cluster.placed,
        *REGION_KINDS * cluster.regions,
        *more,
    )
    wanted = [kind for kind in known if "all" in names or kind.name in names]
    unknown = set(names) - {"all"} - {kind.name for kind in known}
    if unknown:
        raise ValueError(
            f"no such fault: {', '.join(sorted(unknown))}; "
            f"there are {', '.join(kind.name for kind in known)}"
        )
    reasons = {
        "disks": "" if cluster.disks else "needs root, mkfs.ext4 and loop devices",
        "compiler": "" if cluster.compiler else "needs a C compiler",
    }
    possible = [kind for kind in wanted if not reasons.get(kind.needs)]
    return possible, [
        f"{kind.name}: {reasons[kind.needs]}" for kind in wanted if kind not in possible
    ]


def deck(rng: Random, kinds: Sequence[Kind]) -> Iterator[Kind]:
    """Yields each kind ``times`` times in random order, and repeats that forever with a new
    order."""
    cards = [kind for kind in kinds for _ in range(kind.times)]
    while True:
        yield from rng.sample(cards, len(cards))


async def strike(
    group: str,
    kinds: Sequence[Kind],
    cluster: FaultyCluster,
    seed: int,
    until: float,
    tally: Tally,
    say: Callable[[str], None],
) -> None:
    """Injects and repairs one fault at a time until the ``time.monotonic`` deadline. Then spends
    some extra time retrying the kinds of fault that have not taken effect yet."""
    mine = [kind for kind in kinds if kind.group == group]
    if not mine:
        return
    rng = Random(f"{seed}/hand/{group}")
    give_up_at = until + max(EXTRA_S, (until - time.monotonic()) / 2)
    for kind in deck(rng, mine):
        if time.monotonic() >= until:
            if not tally.silent(mine) or time.monotonic() >= give_up_at:
                return
            # A removal needs a drain, and may need an addition.
            if tally.fired[kind.name] and group != "members":
                continue
        await asyncio.sleep(rng.uniform(*(MEMBERS_PAUSE_S if group == "members" else PAUSE_S)))
        began = time.monotonic()
        tally.tried[kind.name] += 1
        try:
            async with cluster.fault_groups[group]:
                effect = await _act(
                    kind,
                    Scene(cluster, Random(f"{seed}/{kind.name}/{tally.tried[kind.name]}")),
                    tally,
                )
        except RuntimeError as error:
            # The cluster did not recover; the history so far is still checked.
            tally.broken.append(f"{kind.name}: {error}")
            say(tally.broken[-1])
            return
        tally.fired[kind.name] += effect > 0
        tally.effect[kind.name] += effect
        say(f"{kind.name} ({effect}), {time.monotonic() - began:.1f} s")


async def record_stalls(tally: Tally) -> None:
    """Records an outage of all links whenever this event loop runs late, as it does on an
    overloaded machine."""
    while True:
        began = tally.now()
        await asyncio.sleep(STALL_S / 3)
        now = tally.now()
        if now - began >= STALL_S * 4 / 3:
            tally.outages.append(Outage(STALLED, began, now))


async def _act(kind: Kind, scene: Scene, tally: Tally) -> int:
    """Runs one fault, and records its outage.
    That of a fault from which the cluster did not recover has no end."""
    start = tally.now()
    end = inf
    try:
        effect = await kind.act(scene)
        end = tally.now()
        return effect
    finally:
        if kind.silences:
            tally.outages.append(Outage(kind.name, start, end, tuple(sorted(scene.victims))))

"""One function per kind of fault. Each breaks something, waits, repairs it, and returns how often
the fault took effect.

The effect is verified: a process is gone or stopped, bytes were held back, the broker reports its
alarm, the node's clock is wrong, or its log shows that the fault point fired. A fault without
effect is not counted. The run fails if some kind of fault never takes effect.
"""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from urllib.parse import quote

import pika
import psutil
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from broker.topology import VHOST
from node.common.fault_points import FaultPoint
from tests.longruns.nemesis.faulty_cluster import FREE_BYTES_MIN, PATIENCE_S, FaultyCluster
from tests.longruns.nemesis.proxy import BROKER, Link, Way
from tests.support.cluster.brokers import ADMIN

HOLD_S = (1.0, 5.0)
SHORT_HOLD_S = (0.3, 4.0)
LONG_HOLD_S = (11.0, 25.0)
DEATH_WAIT_S = 25.0
"""How long to wait, once a node has started, for it to reach its enabled fault point."""
ALARM_WAIT_S = 10.0
READERS = 3
CLONE_TIMEOUT_S = 20.0
HISTORY_WAIT_S = 15.0
"""How long a disk-destroying fault waits until the other nodes have complete history.
On a timeout, the fault is skipped."""


@dataclass
class Scene:
    """The cluster and the random generator used by a fault."""

    cluster: FaultyCluster
    rng: Random
    victims: set[int] = field(default_factory=set)
    """The nodes that the fault may make silent. A fault that names none may affect them all."""

    def node(self) -> int:
        """Chooses a victim."""
        number = self.rng.choice(self.cluster.members)
        self.victims.add(number)
        return number

    async def hold(self, low_s: float = HOLD_S[0], high_s: float = HOLD_S[1]) -> None:
        await asyncio.sleep(self.rng.uniform(low_s, high_s))


Act = Callable[[Scene], Awaitable[int]]


@dataclass(frozen=True)
class Kind:
    """One kind of fault. Faults from different groups may run concurrently."""

    name: str
    group: str
    act: Act
    needs: str = ""
    """The ``FaultyCluster`` feature required for this kind of fault: ``disks`` or ``compiler``."""
    times: int = 2
    """The relative frequency of this fault.
    It is lower if the fault stops all writes or is slow, like a broker restart."""
    silences: bool = True
    """Whether the fault is an outage of its victims, which may justify a refusal
    (``checks/refusals.py``)."""


# ---------------------------------------------------------------- nodes


async def kill(scene: Scene) -> int:
    """One node dies (SIGKILL) and is started again."""
    return await _killed(scene, scene.node())


async def kill_majority(scene: Scene) -> int:
    """Kills two or three nodes at once."""
    return await _killed(
        scene, *scene.rng.sample(scene.cluster.at_home, scene.rng.choice((2, 2, 3)))
    )


async def _killed(scene: Scene, *numbers: int) -> int:
    scene.victims.update(numbers)
    await scene.cluster.kill(*numbers)
    struck = sum(not scene.cluster.nodes[number].alive for number in numbers)
    await scene.hold(0.2, 4.0)
    for number in numbers:
        await scene.cluster.start(number, wait=False)
    for number in numbers:
        await scene.cluster.ready(number)
    return struck


async def pause(scene: Scene) -> int:
    """Pauses a node with SIGSTOP. A short pause ends before peers suspect the node, and a long one
    exceeds every deadline."""
    return await _paused(scene, scene.node())


async def long_pause(scene: Scene) -> int:
    """Pauses a node until its peers have given up the requests that they forwarded to it."""
    return await _paused(scene, scene.node(), hold_s=LONG_HOLD_S)


async def pause_majority(scene: Scene) -> int:
    return await _paused(scene, *scene.rng.sample(scene.cluster.at_home, 2))


async def _paused(scene: Scene, *numbers: int, hold_s: tuple[float, float] = SHORT_HOLD_S) -> int:
    cluster = scene.cluster
    scene.victims.update(numbers)
    try:
        for number in numbers:
            cluster.pause(number)
        await scene.hold(*hold_s)  # wait first: a process stops only once it is scheduled
        processes = [cluster.nodes[number].process for number in numbers]
        struck = sum(
            psutil.Process(each.pid).status() == psutil.STATUS_STOPPED
            for each in processes
            if each is not None
        )
    finally:
        for number in numbers:
            cluster.resume(number)
    return struck


def dies_at(point: FaultPoint) -> Act:
    """Returns a fault that restarts a node with the fault point ``point`` enabled.
    A push that reaches it kills the node."""

    async def act(scene: Scene) -> int:
        number = scene.rng.choice(scene.cluster.at_home)
        scene.victims.add(number)
        cluster = scene.cluster
        node = scene.cluster.nodes[number]
        said = f"fault {point.value} fired"
        before = node.log().count(said)
        await cluster.kill(number)
        await cluster.start(
            number, wait=False, env={"GITQUORUM_FAULT_POINTS": json.dumps([point.value])}
        )
        process = node.process
        assert process is not None
        # The node may die before it reports that it is ready.
        with suppress(RuntimeError, subprocess.TimeoutExpired):
            await cluster.ready(number)
            await asyncio.to_thread(process.wait, DEATH_WAIT_S)
        struck = node.log().count(said) - before
        # If the node is still alive, its fault point must not fire later.
        await cluster.kill(number)
        await scene.hold(0.0, 3.0)
        await cluster.start(number)
        return struck

    act.__doc__ = f"A node dies at its fault point {point.value}."
    return act


async def disk_watermark(scene: Scene) -> int:
    """Fills a node's disk until the free space is below ``free_bytes_min``."""
    return await _filled(scene, FREE_BYTES_MIN // 2)


async def disk_full(scene: Scene) -> int:
    """Fills the disk completely, so that writes to the journal, the stage and the repositories
    fail."""
    return await _filled(scene, 0)


async def _filled(scene: Scene, leave_bytes: int) -> int:
    number = scene.node()
    node = scene.cluster.nodes[number]
    try:
        await asyncio.to_thread(scene.cluster.fill, number, leave_bytes)
        struck = int(node.free_bytes() <= leave_bytes + 1024**2)
        await scene.hold()
    finally:
        scene.cluster.empty(number)
    if not node.alive:
        await scene.cluster.kill(number)
        await scene.cluster.start(number)
    return struck


async def clock_jump(scene: Scene) -> int:
    """Moves a node's wall clock by up to a day in either direction, then resets it.
    Monotonic time is unaffected."""
    number = scene.node()
    offset_s = scene.rng.choice((-1, 1)) * scene.rng.choice((30, 3600, 86_400))
    try:
        scene.cluster.set_clock(number, offset_s)
        struck = await _offset_shown(scene.cluster, number, offset_s)
        await scene.hold()
    finally:
        scene.cluster.set_clock(number, 0)
    return struck


async def _offset_shown(cluster: FaultyCluster, number: int, offset_s: int) -> int:
    _, health = await cluster.get(number, "/health")
    if not health:
        return 0
    shown_s = (datetime.fromisoformat(health["timestamp"]) - datetime.now(UTC)).total_seconds()
    return int(abs(shown_s - offset_s) < 10)


async def wipe(scene: Scene) -> int:
    """Erases a node's disk and restarts it.
    The node must detect the loss and rejoin before its vote counts."""
    number = await _spare_disk(scene)
    if not number:
        return 0
    before = await scene.cluster.incarnation(number)
    await scene.cluster.kill(number)
    await asyncio.to_thread(scene.cluster.wipe, number)
    await scene.hold(0.0, 3.0)
    return await _rejoined(scene, number, before)


async def restore(scene: Scene) -> int:
    """Restarts a node from an old copy of its data, after its peers have seen the node in a newer
    state."""
    number = await _spare_disk(scene)
    if not number:
        return 0
    cluster = scene.cluster
    await cluster.kill(number)
    await asyncio.to_thread(cluster.keep_copy, number)
    await cluster.start(number)
    before = await cluster.incarnation(number)
    had = await cluster.versions(number)
    await scene.hold(4.0, 10.0)
    has = await cluster.versions(number)
    await cluster.kill(number)
    await asyncio.to_thread(cluster.restore_copy, number)
    # The old copy may still be up to date, and then the node does not rejoin.
    if not _moved(had, has):
        await cluster.start(number)
        return 0
    return await _rejoined(scene, number, before)


async def vanish(scene: Scene) -> int:
    """Removes a running node's data or only its journal, and may put an older copy in its place.
    The node must notice the loss, even if it is killed at the same moment."""
    number = await _spare_disk(scene)
    if not number:
        return 0
    cluster = scene.cluster
    part = scene.rng.choice(("", ".journal"))
    copied = scene.rng.random() < 0.5
    killed = scene.rng.random() < 0.3
    before = await cluster.incarnation(number)
    had = await cluster.versions(number)
    if copied:
        await asyncio.to_thread(cluster.copy_running, number)
        await scene.hold(1.0, 4.0)
    has = await cluster.versions(number)
    await asyncio.to_thread(cluster.vanish, number, part, copied=copied)
    if killed:
        await cluster.kill(number)
        # The old copy may still be up to date, and then the node does not rejoin.
        if copied and not _moved(had, has):
            await cluster.start(number)
            return 0
        return await _rejoined(scene, number, before)
    return await _back(scene, number, before)


async def _spare_disk(scene: Scene) -> int:
    """Picks a node whose disk may be destroyed, once all other nodes have the full history (K10).
    Returns 0 on a timeout."""
    number = scene.node()
    return (
        0
        if await scene.cluster.lacking_history(
            set(scene.cluster.members) - {number}, HISTORY_WAIT_S
        )
        else number
    )


def _moved(had: dict[str, int], has: dict[str, int]) -> bool:
    """Whether any repository's version has increased.
    Skips unlisted repositories, as an isolated node may list none."""
    return any(had[name] < has[name] for name in had.keys() & has.keys())


async def _rejoined(scene: Scene, number: int, before: int) -> int:
    await scene.cluster.start(number, wait=False)
    return await _back(scene, number, before)


async def _back(scene: Scene, number: int, before: int) -> int:
    """Waits until the node has rejoined with a new incarnation, and returns 1. Waiting prevents a
    second loss of data."""
    give_up_at = time.monotonic() + PATIENCE_S
    while time.monotonic() < give_up_at:
        readiness = await scene.cluster.get(number, "/readyz")
        if readiness[0] == 200 and await scene.cluster.incarnation(number) > before:
            return 1
        await asyncio.sleep(0.3)
    raise RuntimeError(
        f"node-{number} has not rejoined within {PATIENCE_S:g} s: "
        f"{(await scene.cluster.get(number, '/health'))[1]}"
    )


async def flip(scene: Scene) -> int:
    """Flips a bit in a pack, an index, a loose object or a ref of a running node. An immediate
    check must find the damage, and the repository must be repaired from the other nodes."""
    number = scene.node()
    names = [name for name in await scene.cluster.versions(number) if name.startswith("steady/")]
    if not names:
        return 0
    name = scene.rng.choice(sorted(names))
    flipped = await asyncio.to_thread(_flip, scene, number, name)
    if not flipped:
        return 0
    _, first = await scene.cluster.get(number, f"/repair/{name}")
    await _repair(scene, number, name, flipped)
    return int(bool(first) and bool(first.get("found")))


async def _repair(scene: Scene, number: int, name: str, damage: str) -> None:
    give_up_at = time.monotonic() + PATIENCE_S
    while time.monotonic() < give_up_at:
        await scene.cluster.post(number, f"/repair/{name}")
        status, left = await scene.cluster.get(number, f"/repair/{name}")
        # 404: moved to other nodes.
        if (status == 200 and not left["found"]) or (status == 404 and scene.cluster.listed):
            return
        await asyncio.sleep(1)
    raise RuntimeError(
        f"node-{number} has not repaired {name} ({damage}) within {PATIENCE_S:g} s: {left}"
    )


def _flip(scene: Scene, number: int, name: str) -> str:
    """Flips a random bit in the repository.
    Returns its location, or "" if no file was available."""
    bare = scene.cluster.nodes[number].place.data / f"{name}.git"
    files = [
        path
        for path in bare.rglob("*")
        if path.is_file() and _damageable(bare, path.relative_to(bare))
    ]
    # The file was just replaced or moved, or is empty.
    with suppress(FileNotFoundError, IndexError, ValueError):
        path = scene.rng.choice(sorted(files))
        path.chmod(0o600)
        with path.open("r+b") as file:
            at = scene.rng.randrange(path.stat().st_size)
            file.seek(at)
            byte = file.read(1)[0]
            file.seek(at)
            file.write(bytes([byte ^ 1 << scene.rng.randrange(8)]))
        return f"{path.relative_to(bare)} byte {at}"
    return ""


def _damageable(bare: Path, path: Path) -> bool:
    if path.suffix == ".pack" and not (bare / path).with_suffix(".idx").exists():
        return False  # the pack was replaced and has no index, so git does not read it
    if path.parts[0] == "objects":
        return path.suffix in (".pack", ".idx") or len(path.parts[-2]) == 2
    return path.parts[0] in ("refs", "packed-refs", "HEAD") and path.suffix != ".lock"


async def damage_under_readers(scene: Scene) -> int:
    """Damages a repository on one node while git clients clone it from that node. The clones alone
    must trigger the repair, and a clone must eventually succeed."""
    number = scene.node()
    names = [name for name in await scene.cluster.versions(number) if name.startswith("steady/")]
    if not names:
        return 0
    name = scene.rng.choice(sorted(names))
    before = await scene.cluster.get(number, "/scrub")
    reading = [asyncio.create_task(_clone(scene, number, name)) for _ in range(READERS)]
    try:
        await asyncio.sleep(scene.rng.uniform(0.0, 0.3))
        try:
            damaged = await asyncio.to_thread(_damage, scene, number, name)
        except FileNotFoundError, IndexError:  # the repository has just moved to another node
            return 0
        give_up_at = time.monotonic() + PATIENCE_S
        while not await _clone(scene, number, name):
            if time.monotonic() > give_up_at:
                raise RuntimeError(
                    f"node-{number} cannot be cloned {PATIENCE_S:g} s after {damaged} of {name}"
                )
            await asyncio.sleep(0.2)
    finally:
        await asyncio.gather(*reading)
    after = await scene.cluster.get(number, "/scrub")
    if before[0] == after[0] == 200 and after[1]["repaired"] > before[1]["repaired"]:
        return 1
    # The count may not rise: another fault may restart the node and reset it, or a push may
    # overwrite the damaged file. A node with a slow disk forwards the clones, so the damage stays.
    await _repair(scene, number, name, damaged)
    return 0


async def _clone(scene: Scene, number: int, name: str) -> bool:
    """Clones with stock git, and returns whether that succeeded."""
    with tempfile.TemporaryDirectory(prefix="nemesis-clone-") as folder:
        shown = (
            f"--config=http.extraHeader={header}: {value}"
            for header, value in scene.cluster.authorization.items()
        )
        command = (
            "git",
            "clone",
            "--quiet",
            "--bare",
            *shown,
            f"{scene.cluster.nodes[number].url}/{name}.git",
            folder,
        )
        process = await asyncio.create_subprocess_exec(
            *command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            async with asyncio.timeout(CLONE_TIMEOUT_S):
                return await process.wait() == 0
        except TimeoutError:
            return False  # the node was paused, or is cut off
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


def _damage(scene: Scene, number: int, name: str) -> str:
    """Damages the repository in a random way, and returns a description."""
    bare = scene.cluster.nodes[number].place.data / f"{name}.git"
    how = scene.rng.choice(("flipped", "emptied", "removed", "folder removed"))
    if how == "flipped":
        return f"a flip in {_flip(scene, number, name)}"
    if how == "folder removed":
        aside = bare.with_name(f"{bare.name}.removed")
        bare.rename(aside)
        shutil.rmtree(aside)
        return "the removal"
    files = sorted(
        path
        for path in bare.rglob("*")
        if path.is_file() and _damageable(bare, path.relative_to(bare))
    )
    path = scene.rng.choice(files)
    with suppress(FileNotFoundError):  # the file was just replaced
        if how == "removed":
            path.unlink()
        else:
            os.truncate(path, 0)
    return f"{path.relative_to(bare)} was {how}"


# ---------------------------------------------------------------- broker


async def broker_kill(scene: Scene) -> int:
    """Kills the broker with SIGKILL, so that it loses all data that is not on disk."""
    await scene.cluster.broker_kill()
    return await _started_again(scene)


async def broker_stop(scene: Scene) -> int:
    """Stops the broker cleanly and restarts it."""
    await scene.cluster.broker_stop()
    return await _started_again(scene)


async def _started_again(scene: Scene) -> int:
    struck = int(scene.cluster.rabbit.endpoints() is None)
    await scene.hold(0.0, 3.0)
    await scene.cluster.broker_start()
    return struck


async def broker_pause(scene: Scene) -> int:
    """Pauses the broker with SIGSTOP. Connections stay open, but no messages move."""
    at = scene.cluster.rabbit.endpoints()
    assert at is not None, "the broker runs"
    try:
        scene.cluster.broker_signal(signal.SIGSTOP)
        await scene.hold()
        struck = int(psutil.Process(at.pid).status() == psutil.STATUS_STOPPED)
    finally:
        scene.cluster.broker_signal(signal.SIGCONT)
    return struck


async def broker_alarm(scene: Scene) -> int:
    """Triggers the broker's memory or disk alarm, which blocks all publishers."""
    memory = scene.rng.random() < 0.5
    on, off, shown = (
        (
            ("set_vm_memory_high_watermark", "0.000001"),
            ("set_vm_memory_high_watermark", "0.2"),
            "mem_alarm",
        )
        if memory
        else (
            ("set_disk_free_limit", "900000000000000"),
            ("set_disk_free_limit", "50000000"),
            "disk_free_alarm",
        )
    )
    struck = 0
    try:
        await scene.cluster.ctl(*on)
        give_up_at = time.monotonic() + ALARM_WAIT_S
        while not struck and time.monotonic() < give_up_at:
            await asyncio.sleep(0.5)
            with suppress(OSError):
                struck = int(any(node.get(shown) for node in await scene.cluster.api("nodes")))
        await scene.hold()
    finally:
        await scene.cluster.ctl(*off)
    return struck


async def queue_delete(scene: Scene) -> int:
    """Deletes a node's two queues, which the node must declare again."""
    struck = 0
    for path in scene.cluster.queues(scene.node()):
        with suppress(OSError):
            await scene.cluster.api(path, "DELETE")
            struck += 1
    await scene.hold()
    return struck


async def queue_purge(scene: Scene) -> int:
    """Purges the queues of a node that has stopped reading, and returns the number of purged
    messages. The node's connection is broken first, so that messages already sent to it are
    requeued too."""
    number = scene.node()
    link = scene.cluster.network.link(f"node-{number}", BROKER)
    try:
        link.cut(Way.BACK)
        await scene.hold(2.0, 5.0)
        await link.refuse()
        await asyncio.sleep(0.5)
        return await asyncio.to_thread(_purge, scene.cluster, number)
    finally:
        link.mend()
        await link.listen()


def _purge(cluster: FaultyCluster, number: int) -> int:
    at = cluster.rabbit.endpoints()
    assert at is not None, "the broker runs"
    password = quote(cluster.passwords[ADMIN])
    url = f"amqp://{ADMIN}:{password}@127.0.0.1:{at.amqp_port}/{quote(VHOST, safe='')}"
    found = 0
    with (
        suppress(AMQPError, AMQPConnectorException),
        closing(pika.BlockingConnection(pika.URLParameters(url))) as connection,
    ):
        channel = connection.channel()
        for queue in ("inbox", "replies"):
            found += channel.queue_purge(f"gitquorum.node-{number}.{queue}").method.message_count
    return found


# ---------------------------------------------------------------- network


@asynccontextmanager
async def _mended(links: list[Link]):  # type: ignore[no-untyped-def]
    try:
        yield
    finally:
        for link in links:
            link.mend()


async def _cut(scene: Scene, links: list[Link], *ways: Way) -> int:
    """Cuts links, and returns how much data was held back.
    In half of the cuts that data arrives late; otherwise it is lost."""
    before = sum(link.counts["held"] for link in links)
    async with _mended(links):
        for link in links:
            link.cut(*ways)
        await scene.hold(1.0, 6.0)
        if scene.rng.random() < 0.5:
            for link in links:
                link.reset()
    return sum(link.counts["held"] for link in links) - before


async def isolate(scene: Scene) -> int:
    """Cuts one node off from all peers and from the broker, in both directions."""
    name, *others = _shuffled(scene, victims=1)
    return await _cut(scene, scene.cluster.network.between(name, name, *others, BROKER), *Way)


async def cut_pair(scene: Scene) -> int:
    """Cuts the link between two nodes. The other nodes still reach both."""
    one, other, *_ = _shuffled(scene, victims=2)
    return await _cut(scene, scene.cluster.network.between(one, other), *Way)


async def cut_broker(scene: Scene) -> int:
    """Cuts one or two nodes off from the broker."""
    count = scene.rng.choice((1, 2))
    names = _shuffled(scene, victims=count)[:count]
    return await _cut(scene, [scene.cluster.network.link(name, BROKER) for name in names], *Way)


async def one_way(scene: Scene) -> int:
    """Blocks either all outgoing or all incoming traffic of one node."""
    name, *others = _shuffled(scene, victims=1)
    links = scene.cluster.network.between(name, name, *others, BROKER)
    deaf = scene.rng.random() < 0.5
    before = sum(link.counts["held"] for link in links)
    async with _mended(links):
        for link in links:
            link.cut(Way.THERE if (link.asked != name) is not deaf else Way.BACK)
        await scene.hold(1.0, 6.0)
    return sum(link.counts["held"] for link in links) - before


async def delay(scene: Scene) -> int:
    """Delays all traffic between one node and its peers."""
    name, *others = _shuffled(scene, victims=1)
    return await _delayed(
        scene, scene.cluster.network.between(name, name, *others), scene.rng.uniform(0.02, 1.0)
    )


async def delay_broker(scene: Scene) -> int:
    """Delays all traffic to and from the broker."""
    links = [link for link in scene.cluster.network.links if link.asked == BROKER]
    return await _delayed(scene, links, scene.rng.uniform(0.01, 0.5))


async def _delayed(scene: Scene, links: list[Link], seconds: float) -> int:
    before = sum(link.counts["late"] for link in links)
    async with _mended(links):
        for link in links:
            link.delay(seconds, *Way)
        await scene.hold()
    return sum(link.counts["late"] for link in links) - before


async def reset(scene: Scene) -> int:
    """Repeatedly resets the connections between nodes and to the broker."""
    network = scene.cluster.network
    before = network.count("reset")
    for _ in range(scene.rng.randrange(3, 12)):
        scene.rng.choice([link for link in network.links if link.busy] or network.links).reset()
        await asyncio.sleep(0.2)
    return network.count("reset") - before


def _shuffled(scene: Scene, victims: int) -> list[str]:
    """Returns the names of all members, beginning with the victims."""
    numbers = scene.rng.sample(scene.cluster.members, len(scene.cluster.members))
    scene.victims.update(numbers[:victims])
    return [f"node-{number}" for number in numbers]


KINDS = (
    Kind("kill", "nodes", kill),
    Kind("kill-majority", "nodes", kill_majority, times=1),
    Kind("pause", "nodes", pause),
    Kind("long-pause", "nodes", long_pause, times=1),
    Kind("pause-majority", "nodes", pause_majority),
    Kind("die-before-decision", "nodes", dies_at(FaultPoint.BEFORE_DECISION)),
    Kind("die-before-commit-sent", "nodes", dies_at(FaultPoint.BEFORE_COMMIT_SENT)),
    Kind("die-after-accept", "nodes", dies_at(FaultPoint.AFTER_ACCEPT)),
    Kind("disk-watermark", "nodes", disk_watermark, "disks"),
    Kind("disk-full", "nodes", disk_full, "disks"),
    Kind("clock-jump", "nodes", clock_jump, "compiler", silences=False),
    Kind("flip", "nodes", flip),
    Kind("damage-under-readers", "nodes", damage_under_readers),
    Kind("wipe", "nodes", wipe),
    Kind("restore", "nodes", restore),
    Kind("vanish", "nodes", vanish),
    Kind("isolate", "wires", isolate),
    Kind("cut-pair", "wires", cut_pair),
    Kind("one-way", "wires", one_way),
    Kind("delay", "wires", delay),
    Kind("reset", "wires", reset),
)
BROKER_KINDS = (
    Kind("broker-kill", "wires", broker_kill, times=1),
    Kind("broker-stop", "wires", broker_stop, times=1),
    Kind("broker-pause", "wires", broker_pause),
    Kind("broker-alarm", "wires", broker_alarm, times=1),
    Kind("queue-delete", "wires", queue_delete),
    Kind("queue-purge", "wires", queue_purge),
    Kind("cut-broker", "wires", cut_broker),
    Kind("delay-broker", "wires", delay_broker),
)

"""Creates garbage in an in-process cluster, and drives its collection."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from node.cluster.housekeeping import pack_scheduler
from node.cluster.replica import syncer
from node.common.backoff import Backoff
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, NodeId, RefName
from node.records.access.rules import Credential
from node.service.write.command import Command
from node.storage.git.packs import repacker
from tests.support.in_process.repacked import files_of, pack_files, push
from tests.support.in_process.runtime import A, InProcessCluster, push_to
from tests.support.values.git import MAIN, NAME, Thing, git, history, pack_of
from tests.support.waiting import until

SOON: dict[str, Any] = {"replaced_packs_keep_s": 0.05}
TOPIC = RefName("refs/heads/topic")
AGAIN = RefName("refs/heads/again")


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syncer, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "RETRY", Backoff(0.05, 3600.0))
    # At low priority, git would take seconds while other tests run.
    monkeypatch.setattr(repacker, "NICE", 0)


async def with_garbage(
    cluster: InProcessCluster, content: bytes = b"password\n"
) -> tuple[list[Thing], list[Thing]]:
    """Creates a repository. Returns the objects of main and the objects of a deleted branch."""
    await cluster.create()
    main = history(2)
    gone = history(2, content, main[-1])
    await push(cluster, A, MAIN, None, main)
    await push(cluster, A, TOPIC, None, gone)
    await push(cluster, A, TOPIC, gone[-1], [])
    return main, gone


async def mark(cluster: InProcessCluster, node: NodeId = A, *, now: bool = True) -> None:
    outcome = await cluster[node].service.writes.start_gc(NAME, by=Credential(), now=now)
    assert outcome.kind is OutcomeKind.COMMITTED, outcome


async def create(
    cluster: InProcessCluster, node: NodeId, ref: RefName, new: Thing, *sent: Thing
) -> Outcome:
    return await push_to(
        cluster[node].service, NAME, [Command(ref, ZERO_OID, new.oid)], pack_of(*sent)
    )


async def swept(cluster: InProcessCluster) -> set[str]:
    """Waits until the sweep has ended and the old files are gone.
    Returns the objects that remain on every node."""
    found = []
    for box in (cluster[node] for node in cluster.nodes if cluster[node].up):
        await cluster.read(box.node)
        replica = await box.replica()
        folder = box.store.path(str(NAME))

        def done(it: Any = replica, folder: Path = folder) -> bool:
            return not it.register.marked_packs and pack_files(folder) == files_of(it.register)

        await until(done, 60, every_s=0.02)
        await replica.write_out()
        git("-C", folder, "fsck", "--strict", "--no-dangling")
        listed = git("-C", folder, "cat-file", "--batch-all-objects", "--batch-check=%(objectname)")
        # Unreachable objects must be complete too.
        git("-C", folder, "rev-list", "--objects", "--stdin", stdin=listed.encode())
        found.append(set(listed.split()))
    assert all(each == found[0] for each in found)
    return found[0]


def names(*things: Thing) -> set[str]:
    return {thing.oid for thing in things}


def held_up(part: Any, method: str) -> tuple[asyncio.Event, asyncio.Event]:
    """Blocks a method. Returns two events: the first is set when the method is called, and the
    second unblocks the method."""
    real = getattr(part, method)
    reached = asyncio.Event()
    go_on = asyncio.Event()

    async def waiting(*arguments: Any, **options: Any) -> Any:
        reached.set()
        await go_on.wait()
        return await real(*arguments, **options)

    setattr(part, method, waiting)
    return reached, go_on

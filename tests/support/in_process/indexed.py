"""Grows a repository on a node with real git, and waits for its bitmap and commit-graph (K5)."""

from pathlib import Path
from typing import Any

import pytest

from node.cluster.housekeeping import obsolete_packs, pack_scheduler
from node.cluster.replica import syncer
from node.storage.git.packs import repacker
from node.storage.git.packs.commit_graph import graph_version
from node.storage.git.packs.multi_pack_index import beside_index, bitmap_of, named_in_index
from tests.support.in_process.repacked import files_of, pack_files, push
from tests.support.in_process.runtime import A, InProcessCluster
from tests.support.values.git import MAIN, NAME, Thing, git, history
from tests.support.waiting import until

LARGE: dict[str, Any] = {"bitmap_objects": 600, "replaced_packs_keep_s": 0.05}


def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syncer, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(obsolete_packs, "BITMAP_LATER_S", 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)


async def grown(cluster: InProcessCluster, parent: Thing | None, commits: int) -> Thing:
    things = history(commits, parent.raw if parent else b"", parent)
    await push(cluster, A, MAIN, parent, things)
    return things[-1]


def is_building(cluster: InProcessCluster) -> bool:
    """Whether an index is being built. A build ends by deleting the files that it did not write,
    so a test must not add or change any before that."""
    return cluster[A].runtime.housekeeping.packing._removal.indexes.busy


async def covered(cluster: InProcessCluster, packs: int) -> Path:
    """Waits until the repository has ``packs`` packs, all covered by one bitmap.
    Then verifies the bitmap with git."""
    replica = await cluster[A].replica()
    folder = cluster[A].store.path(str(NAME))

    def done() -> bool:
        listed = replica.register
        tidy = len(listed.packs) == packs and pack_files(folder) == files_of(listed)
        indexed = named_in_index(folder) == set(listed.packs) and bool(bitmap_of(folder))
        return tidy and indexed and not is_building(cluster)

    await until(done, every_s=0.02)
    await until(
        lambda: (
            sum(path.suffix == ".bitmap" for path in beside_index(folder / "objects" / "pack")) == 1
        )
    )
    git("-C", folder, "rev-list", "--test-bitmap", MAIN)
    assert "missing" not in git("-C", folder, "fsck", "--strict")
    return folder


async def graphed(cluster: InProcessCluster) -> Path:
    """Waits until the commit-graph has the repository's present version."""
    replica = await cluster[A].replica()
    folder = cluster[A].store.path(str(NAME))

    def done() -> bool:
        current = graph_version(folder) == replica.register.position.version
        return current and not is_building(cluster)

    await until(done, every_s=0.02)
    return folder

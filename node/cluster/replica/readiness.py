"""Checks whether a copy is complete, before a handover (P3) and before a replaced copy is deleted
(P8, P13)."""

from collections.abc import Callable
from typing import Protocol

from node.cluster.peers.fan_out import ask_each
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import NodeActivity, Storage
from node.common.ports.objects import ObjectStore
from node.config import Config
from node.protocol.consensus.set_aside import SetAside
from node.protocol.effects import CheckReadiness
from node.protocol.events import Ready
from node.protocol.messages import CheckCopy, Lost
from node.protocol.model.ids import NodeId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register

WAIT_S = 2.0


class Copy(Protocol):
    """What this module needs of ``ReplicaHost``."""

    @property
    def aside(self) -> SetAside | None: ...

    @property
    def register(self) -> Register: ...

    async def wait_applied(self, version: int, timeout_s: float) -> bool: ...

    async def flush(self) -> None: ...

    async def skipped(self) -> range: ...


async def shortfall(storage: Storage, copy: Copy, version: int, lost: Lost) -> str:
    """Return what is missing, or "" if the history, objects and large files up to ``version`` are
    durable on this node.

    The objects of an applied change are in the journal, on the stage or in the repository. Raises
    ``StorageError``.
    """
    if not await copy.wait_applied(version, WAIT_S) or copy.aside:
        return str(copy.aside or f"it does not have version {version} yet")
    register = copy.register
    await copy.flush()
    skipped = await copy.skipped()
    if skipped.stop > lost.versions[1]:
        return f"it lacks {len(skipped):,} versions of the history"
    lacking = await lacking_files(storage.store, register, lost)
    if lacking:
        return f"it lacks {len(lacking):,} of the large files"
    return ""


async def lost_here(storage: Storage, activity: NodeActivity, register: Register) -> Lost:
    """Return the missing data that this node has failed to fetch.
    The repository can be moved without that data."""
    repository = register.repository
    skipped = range(0)
    if repository in activity.transfers.unfilled:
        skipped = await storage.journal.skipped(repository)
    files = await storage.store.files.lacking(
        [file for file in activity.files.lost if file.sha256 in register.files]
    )
    return Lost((skipped.start, skipped.stop), tuple(file.sha256 for file in files))


async def lacking_files(store: ObjectStore, register: Register, lost: Lost) -> list[LargeFile]:
    excused = frozenset(lost.files)
    files = [
        each.file
        for name, each in register.files.items()
        if not each.file.upload and name not in excused
    ]
    return list(await store.files.lacking(files, durably=True)) if files else []


async def check_readiness(
    config: Config,
    storage: Storage,
    peers: Peers,
    activity: NodeActivity,
    copy: Copy,
    effect: CheckReadiness,
    feed: Callable[[Ready], None],
) -> None:
    """Query the new voters, and feed a ``Ready`` event for each that has reached the base (P3)."""
    lost = await lost_here(storage, activity, copy.register)
    question = CheckCopy(copy.register.repository, effect.base, lost=lost)

    async def query(node: NodeId) -> None:
        if node == config.me:
            missing = await shortfall(storage, copy, effect.base.version, question.lost)
        else:
            missing = (await peers.request_shared(node, question, timeout_s=2 * WAIT_S)).missing
        if not missing:
            feed(Ready(node, effect.base))

    await ask_each(effect.voters.nodes, query)

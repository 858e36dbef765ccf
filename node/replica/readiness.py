"""Whether a copy is complete: the question behind a handover (P3) and behind the deletion of a replaced copy (P8, P13)."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from node.ports.errors import NodeError
from node.protocol.effects import AskReady
from node.protocol.events import Ready
from node.protocol.ids import NodeId
from node.protocol.lfs import LargeFile
from node.protocol.messages import CheckCopy, Lost
from node.protocol.register import Register
from node.protocol.set_aside import SetAside
from node.replica.context import Context

PLACE_S = 2.0


class Copy(Protocol):
    """What this module needs of ``ReplicaHost``."""

    @property
    def aside(self) -> SetAside | None: ...

    @property
    def register(self) -> Register: ...

    async def wait_applied(self, version: int, timeout_s: float) -> bool: ...


async def shortfall(context: Context, copy: Copy, version: int, lost: Lost) -> str:
    """Empty if history, objects and large files up to ``version`` are durable on this node. Else what is missing.

    The objects of an applied change are in the journal, on the stage or in the repository. Raises ``StorageError``.
    """
    if not await copy.wait_applied(version, PLACE_S) or copy.aside:
        return str(copy.aside or f"it does not have version {version} yet")
    register = copy.register
    await context.journal.flush()  # J1: the commit may only be queued
    if (skipped := await context.journal.skipped(register.repository)).stop > lost.versions[1]:
        return f"it lacks {len(skipped):,} versions of the history"
    if lacking := await lacking_files(context, register, lost):
        return f"it lacks {len(lacking):,} of the large files"
    return ""


async def lost_here(context: Context, register: Register) -> Lost:
    """A repository that has lost something on all nodes must still get new copies of the rest."""
    repository = register.repository
    skipped = await context.journal.skipped(repository) if repository in context.transfers.unfilled else range(0)
    files = await context.store.files.lacking([file for file in context.files.lost if file.sha256 in register.files])
    return Lost((skipped.start, skipped.stop), tuple(file.sha256 for file in files))


async def lacking_files(context: Context, register: Register, lost: Lost) -> list[LargeFile]:
    excused = frozenset(lost.files)
    files = [each.file for name, each in register.files.items() if not each.file.upload and name not in excused]
    return list(await context.store.files.lacking(files, durably=True)) if files else []


async def ask_ready(context: Context, copy: Copy, effect: AskReady, feed: Callable[[Ready], None]) -> None:
    """P3: reports each new voter that has everything up to the base."""
    question = CheckCopy(copy.register.repository, effect.base, lost=await lost_here(context, copy.register))

    async def ask(node: NodeId) -> None:
        with suppress(NodeError):
            if node == context.config.me:
                missing = await shortfall(context, copy, effect.base.version, question.lost)
            else:
                missing = (await context.peers.ask(node, question, timeout_s=2 * PLACE_S)).missing
            if not missing:
                feed(Ready(node, effect.base))

    await asyncio.gather(*map(ask, effect.voters.nodes))

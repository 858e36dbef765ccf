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
from node.protocol.messages import CheckCopy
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


async def shortfall(context: Context, copy: Copy, version: int) -> str:
    """Empty if history, objects and large files up to ``version`` are durable on this node. Else what is missing.

    The objects of an applied change are in the journal, on the stage or in the repository. Raises ``StorageError``.
    """
    if not await copy.wait_applied(version, PLACE_S) or copy.aside:
        return str(copy.aside or f"it does not have version {version} yet")
    register = copy.register
    await context.journal.flush()  # J1: the commit may only be queued
    if skipped := await context.journal.skipped(register.repository):
        return f"it lacks {len(skipped):,} versions of the history"
    if lacking := await lacking_files(context, register):
        return f"it lacks {len(lacking):,} of the large files"
    return ""


async def lacking_files(context: Context, register: Register) -> list[LargeFile]:
    files = [each.file for each in register.files.values() if not each.file.upload]
    return list(await context.store.files.lacking(files, durably=True)) if files else []


async def ask_ready(context: Context, copy: Copy, effect: AskReady, feed: Callable[[Ready], None]) -> None:
    """P3: reports each new voter that has everything up to the base."""
    question = CheckCopy(copy.register.repository, effect.base)

    async def ask(node: NodeId) -> None:
        with suppress(NodeError):
            if node == context.config.me:
                missing = await shortfall(context, copy, effect.base.version)
            else:
                missing = (await context.peers.ask(node, question, timeout_s=2 * PLACE_S)).missing
            if not missing:
                feed(Ready(node, effect.base))

    await asyncio.gather(*map(ask, effect.voters.nodes))

"""Gets the objects of a prepared change onto this node, so that its voter can accept it."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext

from node.cluster.peers.peers import Peers
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import NodeError
from node.common.ports.objects import ObjectStore
from node.common.tasks import Tasks
from node.protocol.events import Event, ObjectsStaged
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change
from node.protocol.model.ids import Digest, NodeId


class Staging:
    """Performs one repository's ``StageObjects`` effects."""

    def __init__(
        self,
        store: ObjectStore,
        peers: Peers,
        files: FileCopies,
        packs: Packs,
        feed: Callable[[Event], None],
        tasks: Tasks,
    ) -> None:
        self._store = store
        self._peers = peers
        self._files = files
        self._packs = packs
        self._feed = feed
        self._tasks = tasks
        self._staging: dict[Digest, asyncio.Lock] = {}

    def stage(
        self, change: Change, holders: tuple[NodeId, ...], packs: tuple[InlinePack, ...]
    ) -> ObjectsStaged | None:
        """Returns the result if it is known immediately.
        Otherwise the result is passed to ``feed`` later."""
        try:
            if packs and self._store.at_hand(change, packs) is not None:
                return ObjectsStaged(change.position.digest)
        except NodeError as error:
            return ObjectsStaged(change.position.digest, str(error))
        self._tasks.spawn(self._stage_slowly(change, holders, packs))
        return None

    async def _stage_slowly(
        self, change: Change, holders: tuple[NodeId, ...], packs: tuple[InlinePack, ...]
    ) -> None:
        digest = change.position.digest
        lock = self._staging.setdefault(digest, asyncio.Lock())
        problem = "staging was interrupted"
        try:
            async with lock:
                problem = await self._fetch(change, holders, packs)
        except NodeError as error:
            problem = str(error) or type(error).__name__
        finally:
            self._staging.pop(digest, None)
            # The machine waits for this event, so send it even after an error.
            self._feed(ObjectsStaged(digest, problem))

    async def _fetch(
        self, change: Change, holders: tuple[NodeId, ...], packs: tuple[InlinePack, ...]
    ) -> str:
        with self._peers.offered_by(holders[-1]) if holders else nullcontext():
            problem = await self._packs.stage_change(change, holders, packs, for_vote=True)
            return problem or await self._files.for_vote(change, holders)

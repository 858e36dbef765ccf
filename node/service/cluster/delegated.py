"""Coordinates the requests that other nodes pass to this node (``replica/delegation.py``)."""

import asyncio
from dataclasses import replace

from cachetools import FIFOCache

from node.cluster.replica.delegation import STAGE_S
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.file_copies import FileCopies
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import Delegate, Delegated
from node.protocol.model.ids import NodeId
from node.protocol.unset import UNSET
from node.service.health.disk import Disk

REMEMBERED_MAX = 1024
REMEMBERED_S = 2 * STAGE_S
"""How long an answer is cached for duplicate messages.
A sender resends a message only right after a connection breaks, or after a short outage."""


class DelegatedWrites:
    """Submits delegated requests.
    The sender has already validated each one and checked the client's rights."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        files: FileCopies,
        replicas: Replicas,
        disk: Disk,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._files = files
        self._replicas = replicas
        self._disk = disk
        self._tasks = tasks
        self._answers = FIFOCache[str, asyncio.Task[Delegated]](REMEMBERED_MAX)
        self._unused_nonces = FIFOCache[str, None](REMEMBERED_MAX)

    def issue_nonce(self) -> str:
        """Returns a value with which this process takes one request (D7)."""
        nonce = self._env.entropy.txn_id()
        self._unused_nonces[nonce] = None
        return nonce

    async def coordinate(self, sender: NodeId, message: Delegate) -> Delegated:
        """Coordinate a delegated request. A repeated message gets the same answer as the first,
        or ``unknown`` if this process does not remember that answer."""
        if message.in_round is not UNSET:
            return await self._take_delegation(sender, message, message.in_round)
        nonce = message.nonce or ""
        if nonce not in self._answers:
            if nonce not in self._unused_nonces:
                return _possibly_taken(message)
            del self._unused_nonces[nonce]
            self._answers[nonce] = self._tasks.spawn(self._coordinate(sender, message))
            asyncio.get_running_loop().call_later(REMEMBERED_S, self._answers.pop, nonce, None)
        return await asyncio.shield(self._answers[nonce])

    async def _take_delegation(self, sender: NodeId, message: Delegate, in_round: int) -> Delegated:
        """Submit a request whose sender believes that this node owns the round.
        The coordinator detects duplicates (C10)."""
        try:
            replica = await self._replicas.get(message.repository)
            if replica.register.position.version < message.committed.version:
                return Delegated(None, "is behind")
            problem = self._disk.refuses(message.repository, message.kind)
            if problem:
                return Delegated(None, problem)
            packs = message.request.packs
            problem = await replica.packs.stage(packs, (sender,), message.packs, to_memory=True)
            if problem:
                return Delegated(None, problem)
            outcome = await replica.submit(replace(self._submitted(message), in_round=in_round))
        except NodeError as error:
            return Delegated(None, str(error))
        return Delegated(outcome, version=replica.register.position.version)

    def _submitted(self, message: Delegate) -> Submitted:
        return replace(
            Submitted.timed(
                message.kind, message.request, self._env.config.timing, self._env.clock.now()
            ),
            atomic=message.atomic,
            name=message.name,
            inline_bytes=sum(
                len(pack.pack) + len(pack.index)
                for pack in self._storage.store.inline(message.request.packs)
            ),
            after=message.after,
            judged_head=message.judged_head,
            list_version=message.list_version,
            searched_to=None if message.searched_to is UNSET else message.searched_to,
            judged_locks=message.judged_locks or None,
            tries=message.tries,
        )

    async def _coordinate(self, sender: NodeId, message: Delegate) -> Delegated:
        request = message.request
        # Every accepted request already has a record.
        known = await self._storage.journal.transaction(request.txn)
        if known is not None and known.outcome not in (OutcomeKind.ABORTED, OutcomeKind.REJECTED):
            return _possibly_taken(message)
        try:
            with self._storage.store.files.kept(request.lfs.adds if request.lfs else ()):
                async with asyncio.timeout(STAGE_S):
                    refusal = await self._prepare(sender, message)
                    if refusal:
                        return Delegated(None, refusal)
                replica = await self._replicas.get(message.repository)
                return Delegated(await replica.submit(self._submitted(message)))
        except (NodeError, TimeoutError) as error:
            # ``submit`` raises only before it has queued anything.
            return Delegated(None, str(error) or "could not get the objects in time")

    async def _prepare(self, sender: NodeId, message: Delegate) -> str:
        """Catch up to the version at which the request was validated, and fetch its objects.
        Return "" or an error message."""
        request = message.request
        version = message.committed.version
        replica = await self._replicas.get(message.repository)
        replica.catch_up(version, (sender,), message.committed)
        if (
            not await replica.wait_applied(version, self._env.config.read_timeout_s)
            or replica.aside
            or not replica.votes
        ):
            return str(replica.aside or "is behind, or is not a voter")
        problem = self._disk.refuses(message.repository, message.kind)
        if problem:
            return problem
        for file in await self._storage.store.files.lacking(
            [each for each in (request.lfs.adds if request.lfs else ()) if not each.upload]
        ):
            problem = await self._files.fetch(file, (sender,))
            if problem:
                return problem
        return await replica.packs.stage(request.packs, (sender,), message.packs, to_memory=True)


def _possibly_taken(message: Delegate) -> Delegated:
    reason = (
        "the voter may have received this request before; look up the transaction for its outcome"
    )
    return Delegated(Outcome(OutcomeKind.UNKNOWN, message.request.txn, reason=reason))

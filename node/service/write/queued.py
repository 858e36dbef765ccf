"""Watches a write while the coordinator has it, and withdraws it if its client leaves or loses the right to write.

A request may wait for a minute. The check is repeated meanwhile, so that the wait does not delay a revocation. It runs in a
task, which is started only if the request is still waiting after a second.
"""

import asyncio
from functools import partial

from node.common.tasks import cancel_all
from node.ports.errors import NodeError
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.events import Submitted
from node.replica.host import ReplicaHost
from node.service.write.request import WriteRequest

RECHECK_S = 1.0


class QueuedWrite:
    """One submission of a write."""

    def __init__(self, replica: ReplicaHost, write: WriteRequest) -> None:
        self._replica, self._write = replica, write
        self._withdraw = partial(replica.withdraw, write.request.txn)
        self._rechecks: list[asyncio.Task[None]] = []
        self._refusal: NodeError | None = None

    async def submit(self, submitted: Submitted) -> Outcome:
        """Returns the outcome. If nothing was written, may instead raise ``ClientLeft`` or what ``admit`` has raised."""
        wait = self._write.wait
        wait.require_client()
        timer = asyncio.get_running_loop().call_later(RECHECK_S, self._start_rechecks)
        try:
            with wait.on(partial(self._replica.waits_for, submitted.request.txn), self._withdraw):
                outcome = await self._replica.submit(submitted, self._write.watch)
        finally:
            timer.cancel()
            if self._rechecks:
                await cancel_all(self._rechecks)
        if outcome.kind is OutcomeKind.ABORTED and not outcome.sent:
            wait.require_client()
            if self._refusal:
                raise self._refusal
        return outcome

    def _start_rechecks(self) -> None:
        self._rechecks.append(asyncio.create_task(self._recheck()))

    async def _recheck(self) -> None:
        """Keeps trying to withdraw, because a request returns to the queue if its change is aborted."""
        while True:
            if not (self._write.wait.left or self._refusal):
                try:
                    await self._write.admit()
                except NodeError as error:
                    self._refusal = error
            if self._write.wait.left or self._refusal:
                self._withdraw()
            await asyncio.sleep(RECHECK_S)

"""Watches a write while the coordinator has it, and withdraws it if its client leaves or loses the
right to write.

A request may wait for a minute. The check is repeated meanwhile, so that the wait does not delay a
revocation. It runs in a task, which is started only if the request is still waiting after a second.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import NodeError
from node.common.tasks import cancel_all
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.events import Submitted
from node.protocol.model.reasons import Reason
from node.service.write.request import WriteRequest

RECHECK_S = 1.0


class QueuedWrite:
    """One submission of a write."""

    def __init__(
        self,
        replica: ReplicaHost,
        write: WriteRequest,
        meanwhile: Callable[[], Coroutine[Any, Any, None]],
    ) -> None:
        """``meanwhile`` runs beside the checks."""
        self._meanwhile = meanwhile
        self._replica = replica
        self._write = write
        self._withdraw = partial(replica.withdraw, write.request.txn)
        self._rechecks: list[asyncio.Task[None]] = []
        self._refusal: NodeError | None = None
        self._unconfirmed = False

    async def submit(self, submitted: Submitted) -> Outcome:
        """Returns the outcome.
        If nothing was written, may instead raise ``ClientLeft`` or what ``admit`` has raised."""
        wait = self._write.wait
        wait.require_client()
        waits_for = partial(self._replica.waits_for, submitted.request.txn)
        timer = asyncio.get_running_loop().call_later(RECHECK_S, self._start_rechecks)
        try:
            with wait.on(waits_for, end=self._withdraw):
                outcome = await self._replica.submit(submitted, self._write.watch)
        finally:
            timer.cancel()
            if self._rechecks:
                await cancel_all(self._rechecks)

        if outcome.kind is OutcomeKind.ABORTED and not outcome.sent:
            wait.require_client()
            if self._refusal:
                raise self._refusal
            if self._unconfirmed:
                return outcome.with_reason(
                    Reason.RIGHTS_UNCONFIRMED.worded("the right to write was not confirmed in time")
                )
        return outcome

    def _start_rechecks(self) -> None:
        self._rechecks.append(asyncio.create_task(self._recheck()))
        self._rechecks.append(asyncio.create_task(self._meanwhile()))

    async def _recheck(self) -> None:
        """A check that has to wait may end in a refusal, so the request must not be proposed
        meanwhile."""
        try:
            while True:
                async with asyncio.timeout(RECHECK_S):
                    await self._write.admit()
                await asyncio.sleep(RECHECK_S)
        except NodeError as error:
            self._refusal = error
        except TimeoutError:
            self._unconfirmed = True
        self._withdraw()

"""Removes the memberships and grants of removed names in the background, and takes those names out
of rules.

The node that accepts a removal starts at once. A daily pass by one node finds whatever a crash or
an outage has left, and what a repository has brought back from the trash.
"""

import asyncio
from functools import partial
from itertools import islice

import structlog

from node.cluster.peers.choice import by_name, is_chosen
from node.cluster.peers.peers import Peers
from node.common.backoff import Backoff
from node.common.jobs import Periodic, WorkQueue, ignore
from node.common.ports.errors import ListUnreadable, NodeError
from node.protocol.model.ids import NodeId
from node.records.access.offboarding.removed import cleanups, is_removed, removed_names
from node.records.access.records import RecordRefused
from node.records.access.rules import Credential
from node.service.access.authorizer import Access
from node.service.offboarding.patches import STEP_RECORDS_MAX, write_in_steps
from node.service.records.access_edits import AccessEdits

FIRST_PASS_S = 300.0
PASS_EVERY_S = 86_400.0
RETRY = Backoff(5.0, PASS_EVERY_S)
WAITING_MAX = 10_000
"""Further names are left to the daily pass."""

_ACTOR = Credential(operator=NodeId("cleanup"))

log = structlog.get_logger()


class Cleanup:
    def __init__(self, access: Access, edits: AccessEdits, peers: Peers) -> None:
        self._access = access
        self._edits = edits
        self.queue = WorkQueue(
            "name_cleanup", self._refresh_and_clean, keys_max=WAITING_MAX, retry=RETRY
        )
        self.daily_pass = Periodic(
            "name_cleanup_pass",
            self._clean_all,
            first_s=FIRST_PASS_S,
            every_s=PASS_EVERY_S,
            only_if=partial(is_chosen, peers, by_name),
            expected=ListUnreadable,
            on_error=ignore,
        )

    def on_removal(self, name: str) -> None:
        self.queue.add(name)

    async def _refresh_and_clean(self, removed: str) -> None:
        await self._access.try_refresh()
        await self._clean(removed)

    async def _clean_all(self) -> float | None:
        name = ""
        while self._access.known:
            name = next(removed_names(self._access.state, name), "")
            if not name:
                return None
            try:
                await self._clean(name)
            except NodeError:
                self.queue.add(name, RETRY.first_s)
            await asyncio.sleep(0)
        return RETRY.first_s

    async def _clean(self, removed: str) -> None:
        """Writes all that it can, and then raises the first ``NodeError``."""
        failures: list[NodeError] = []
        for name in self._access.state.names_of(removed):
            await self._clean_name(name, failures)
        if failures:
            raise failures[0]

    async def _clean_name(self, name: str, failures: list[NodeError]) -> None:
        after = ""
        while True:
            state = self._access.state
            page = []
            try:
                if is_removed(state, name):
                    page = list(islice(cleanups(state, name, after), STEP_RECORDS_MAX))
                await write_in_steps(
                    self._edits,
                    _ACTOR,
                    {record: fields for record, fields in page if fields},
                    state,
                )
            except (NodeError, RecordRefused) as error:
                log.info("removed name not cleaned up", name=name, reason=str(error))
                if isinstance(error, NodeError):
                    failures.append(error)
            if len(page) < STEP_RECORDS_MAX or not self._access.known:
                return
            after = page[-1][0]
            await asyncio.sleep(0)

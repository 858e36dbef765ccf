"""Migrates the webhooks of earlier releases, and removes the hooks whose repositories were erased.

Both edits are pure functions of the records, so any node may make them, any number of times.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import islice

import structlog

from node.cluster.peers.choice import is_chosen
from node.cluster.peers.clocks import ClusterClock
from node.cluster.peers.peers import Peers
from node.common.jobs import Periodic
from node.records.access.hooks.hooks import Hook
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog import hook_edits
from node.records.catalog.repository_edits import DAY_MS, Tags
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter

ROUND_S = 5.0
EXPIRY_S = 3600.0
"""The interval between two searches for erased repositories."""
ENDED_MS = DAY_MS
"""How long a hook tries to report that its repository was erased."""
PAGE = 50

Edit = Callable[[AccessState, Hook], Hook | None]

log = structlog.get_logger()


class HookUpkeep:
    """One responsive node does this work for all."""

    def __init__(
        self,
        clock: ClusterClock,
        peers: Peers,
        access: Access,
        writer: RecordWriter,
        migrate: Edit,
    ) -> None:
        self._clock = clock
        self._access = access
        self._writer = writer
        chosen = partial(is_chosen, peers)
        self.migration = Periodic(
            "hook_migration",
            partial(self._edit_all, "unmigrated", migrate),
            every_s=ROUND_S,
            only_if=chosen,
            on_error=_log_failure,
        )
        self.expiry = Periodic(
            "hook_expiry",
            self.expire,
            every_s=EXPIRY_S,
            only_if=chosen,
            on_error=_log_failure,
            retry_s=ROUND_S,
        )

    async def expire(self) -> None:
        until_ms = self._clock.bounds().earliest_ms - ENDED_MS
        await self._edit_all("erased", lambda _, hook: hook_edits.expired(hook, until_ms))

    async def _edit_all(self, state: str, edit: Edit) -> None:
        after = ""
        while names := list(islice(self._access.state.names(Term.HOOK_STATE, state, after), PAGE)):
            tags = partial(_edited, names, edit)
            if tags(self._access.state):
                await self._writer.change(SYSTEM, tags)
            after = names[-1]
            await asyncio.sleep(0)


def _log_failure(error: Exception) -> None:
    log.debug("hooks are tried again in the next round", error=str(error))


def _edited(names: list[str], edit: Edit, access: AccessState) -> Tags:
    hooks = ((name, hook) for name in names if (hook := access.hook(name)))
    return hook_edits.tags_of(
        {name: new for name, hook in hooks if (new := edit(access, hook)) != hook}
    )

"""Builds a node's groups of components, each only from earlier ones.

A group is complete when its constructor returns. The groups exist only in this package: a component
is given the components that it uses.
"""

import asyncio
from math import inf

from node.config import Config
from node.migrations.lists import ListBuilder
from node.runtime.adapters import Adapters
from node.runtime.base import Base
from node.runtime.cluster import Health, Placement, Repairs, Replication
from node.runtime.services import Administration, GitServices, Housekeeping


class Components:
    def __init__(self, config: Config, adapters: Adapters, grace_s: float) -> None:
        self.adapters = adapters
        self.base = base = Base(config, adapters)
        self.env, self.storage, self.cluster, self.activity = base.parts
        self.replication = replication = Replication(base, grace_s)
        self.repairs = repairs = Repairs(base, replication)
        self.placement = placement = Placement(base, replication, repairs)
        self.health = health = Health(base, replication, repairs, placement)
        self.git = git = GitServices(base, replication, repairs, placement.access)
        self.admin = admin = Administration(base, replication, placement, git)
        self.housekeeping = Housekeeping(base, replication, git, placement.access, admin.writer)

        self.list_builder = ListBuilder(
            env=self.env,
            storage=self.storage,
            cluster=self.cluster,
            replicas=replication.replicas,
            reads=git.reads,
            writer=admin.writer,
            gate=health.readiness.lists,
        )

        self.nodes = self.cluster.nodes
        self.membership = replication.membership
        self.readiness = health.readiness
        self.integrity = repairs.scrub
        self.hooks = placement.hooks
        self.journal_abandoned = asyncio.Event()
        """Set once the node has stopped using a journal that vanished.
        ``serve.py`` then starts over with a new journal."""

    async def check_journal(self) -> float | None:
        """Abandons the journal if its files have vanished. No further check follows then."""
        journal = self.storage.journal
        await journal.check_gone()
        if not journal.gone:
            return None
        if await self.membership.abandon_journal():
            self.journal_abandoned.set()
        return inf

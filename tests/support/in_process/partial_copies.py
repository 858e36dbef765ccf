"""An in-process cluster in which each node stores only some of the repositories."""

from random import Random

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.service.write.command import Command
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, oid, push_to, stream
from tests.support.values.access import user
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import ADA, TARGET

parse = RepositoryName.parse


class Placed(InProcessCluster):
    """A cluster with replica placement.
    Its helpers take repository names, and send requests to a voter."""

    def __init__(self, count=6):
        nodes = tuple(f"node-{number + 1}" for number in range(count))
        super().__init__(nodes, access="tokens", replicas=3, hook_targets=(TARGET,))

    async def __aenter__(self):
        await super().__aenter__()
        await until(
            lambda: all(self[node].runtime.cluster.catalog.complete for node in self.nodes),
            every_s=0.1,
        )
        await self[A].service.edits.edit(
            OPERATOR, {"ada": user("ada", admin=True), "bob": user("bob")}
        )
        return self

    async def voters(self, name):
        view = next(box.runtime.cluster for box in self.boxes.values() if box.up)
        await view.catalog.refresh()
        return (await view.locator.find(view.catalog.id_of(name), fresh=True)).voters

    async def outsider(self, name):
        return min(set(self.nodes) - set((await self.voters(name)).nodes))

    async def at(self, name):
        service = next(
            self[node].service for node in (await self.voters(name)).nodes if self[node].up
        )
        await service.access.try_refresh()
        return service, await service.access.resolve(parse(name), ADA)

    async def make(self, *names):
        for name in names:
            assert (
                await self[A].service.names.create(
                    parse(name), by=ADA, head=None, key=None, reuse_name=True
                )
            ).kind is OutcomeKind.COMMITTED

    async def branch(self, name, branch, size_bytes=0):
        service, found = await self.at(name)
        pack = stream(Random(name + branch).randbytes(size_bytes))
        return await push_to(
            service, found, [Command(f"refs/heads/{branch}", oid(0), oid(1))], pack, by=ADA
        )

    async def rename(self, name, new):
        service, found = await self.at(name)
        assert (
            await service.names.rename(found, parse(new), by=ADA, reuse_name=True)
        ).kind is OutcomeKind.COMMITTED

    async def trash(self, name):
        service, found = await self.at(name)
        assert (await service.names.delete(found, by=ADA, key=None)).kind is OutcomeKind.COMMITTED

    async def told(self, *fields):
        await self.settle(3)
        events = self.receiver.events
        self.receiver.taken = []
        return [tuple(event.get(field) for field in fields) for event in events]

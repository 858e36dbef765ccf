"""A simulated cluster that records the last uses of credentials."""

from contextlib import asynccontextmanager
from datetime import date, timedelta

from node.common.ports.errors import StorageError
from node.records.access.rules import SELF, Credential, Right
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster
from tests.support.values.access import user


def day(number):
    """Counts from the day on which simulated clusters start."""
    return date(2023, 11, 14) + timedelta(days=number)


class MemoryUses:
    def __init__(self):
        self.rows = {}
        self.left = None
        self.saves = 0
        self.broken = False

    async def days(self, credentials):
        if self.broken:
            raise StorageError("damaged")
        return {each: self.rows[each] for each in credentials if each in self.rows}

    async def save(self, days, coverage=None):
        self.rows |= days
        self.left = coverage or self.left
        self.saves = self.saves + 1

    async def coverage(self):
        return self.left

    async def unused(self, before, after, limit):
        names = (each for each, used in self.rows.items() if used < before and each > after)
        return sorted(names)[:limit]

    async def forget(self, credentials):
        self.rows = {each: used for each, used in self.rows.items() if each not in credentials}


@asynccontextmanager
async def recording():
    cluster = InProcessCluster(access="tokens")
    for box in cluster.boxes.values():
        box.uses = MemoryUses()
    async with cluster:
        await cluster[A].service.edits.edit(OPERATOR, {"ada": user("ada")})
        await cluster.settle()
        await shown(cluster)
        yield cluster


async def use(cluster, node, secret="ada-read"):
    await cluster[node].service.access.decide(Credential.of(secret), Right.FETCH, SELF)


async def shown(cluster, name="read"):
    service = cluster[A].service
    return (await service.last_uses.of(service.access.state.user("ada").tokens, "ada"))[name]


async def days_pass(cluster, days):
    for box in cluster.boxes.values():
        box.clock.ahead_ms += days * 86_400_000
    await cluster.settle(60)


async def restart(cluster, node, *, saving):
    file = cluster[node].uses
    before = dict(file.rows), file.left
    if saving:
        await cluster[node].service.last_uses.close()
        before = dict(file.rows), file.left
    await cluster[node].crash()
    file.rows, file.left = before
    await cluster[node].start()
    await cluster.settle(20)

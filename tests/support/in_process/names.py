"""Helpers for repository name tests.
To race for one name, run ``python -m tests.support.in_process.names --rounds 1000``."""

import argparse
import asyncio
import random
import sys
from collections import Counter

from structlog.testing import capture_logs

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Right
from node.records.catalog.repository_edits import NameTaken
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.in_process.runtime import (
    MAIN,
    OPERATOR,
    A,
    InProcessCluster,
    number,
    oid,
    push_to,
    simulated,
)

parse = RepositoryName.parse


class Client:
    """Resolves and changes names through one node, as every API does."""

    def __init__(self, cluster, node=A, by=OPERATOR):
        self.service = cluster[node].service
        self.by = by

    @property
    def lists(self):
        return self.service.access.state.lists

    async def resolve(self, name):
        return await self.service.access.resolve(parse(name), self.by)

    async def create(self, name, key=None):
        return await self.service.names.create(
            parse(name), by=self.by, head=None, key=key, reuse_name=True
        )

    async def rename(self, name, new, **options):
        return await self.service.names.rename(
            await self.resolve(name), parse(new), by=self.by, reuse_name=True, **options
        )

    async def delete(self, name, key=None, **options):
        return await self.service.names.delete(
            await self.resolve(name), by=self.by, key=key, **options
        )

    async def undelete(self, repository, new=None):
        return await self.service.names.undelete(
            repository, new and parse(new), by=self.by, reuse_name=True
        )

    async def push(self, name, new, old=0):
        commands = [Command(MAIN, oid(old), oid(new))]
        return await push_to(self.service, await self.resolve(name), commands, by=self.by)

    async def main(self, name):
        found = await self.resolve(name)
        await self.service.access.require(self.by, Right.FETCH, found)
        refs = (await self.service.reads.read(found, Consistency.LINEARIZABLE)).refs
        return number(refs[MAIN].oid) if refs else 0


def committed(outcome):
    assert outcome.kind is OutcomeKind.COMMITTED, outcome
    return outcome


async def race(rounds, seed):
    """Makes two nodes compete for a name with a create, rename or undelete.
    Counts the wins for each pair of operations."""
    chance = random.Random(seed)
    wins = Counter()
    async with InProcessCluster() as cluster:
        cluster.network.rule = lambda *_: chance.uniform(0.0002, 0.003)
        for n in range(rounds):
            ways = chance.choices(("create", "rename", "undelete"), (2, 2, 1), k=2)
            name = f"acme/prize-{n}"
            rivals = [
                (Client(cluster, node), way, f"{node}/r{n}")
                for node, way in zip(chance.sample(cluster.nodes, 2), ways, strict=True)
            ]
            for client, way, own in rivals:
                if way != "create":
                    committed(await client.create(own))
                if way == "undelete":
                    committed(await client.delete(own))
            await asyncio.sleep(0.2)
            won = await asyncio.gather(
                *(_contend(*rival, name, chance.uniform(0, 0.004)) for rival in rivals)
            )
            assert sorted(won) == [False, True], (seed, n, ways, won)
            (_, way, own), (loser, other, kept) = rivals if won[0] else rivals[::-1]
            for node in cluster.nodes:
                assert (await Client(cluster, node).resolve(name)).key == (
                    name if way == "create" else own
                )
                assert await Client(cluster, node).main(name) == 0
            assert loser.lists.name_of(kept) == kept
            wins[f"{way} beat {other}"] += 1
    return wins


async def _contend(client, way, own, name, delay_s):
    await asyncio.sleep(delay_s)
    try:
        outcome = await (
            client.create(name) if way == "create" else getattr(client, way)(own, name)
        )
    except NameTaken:
        return False
    assert outcome.kind in (OutcomeKind.COMMITTED, OutcomeKind.REJECTED), outcome
    return outcome.kind is OutcomeKind.COMMITTED


@simulated
async def main():
    parser = argparse.ArgumentParser(description=race.__doc__)
    parser.add_argument("--rounds", type=int, default=1000)
    rounds = parser.parse_args().rounds
    wins = Counter()
    # Keep each run short, because the fake disk reads all packs for each record.
    for first in range(0, rounds, 10):
        with capture_logs():
            wins += await race(min(10, rounds - first), seed=first)
    sys.stdout.write(f"{wins.total()} races, each with one winner: {dict(sorted(wins.items()))}\n")


if __name__ == "__main__":
    main()

"""Pushes in the home region and immediately reads in Europe.
Every read must see the preceding push."""

import asyncio
import random
from collections import Counter

from tests.longruns.regions.chain import Chain
from tests.support.regions.deployment import Deployment
from tests.support.regions.git_session import FAILURES, GitSession
from tests.support.regions.result import Result

REPOSITORIES = 4


def pairs(cluster: Deployment, count: int = 10_000, clients: int = 32) -> Result:
    names = [cluster.repository("pairs") for _ in range(REPOSITORIES)]
    for name in names:
        cluster.read_replica(name)
    chains = [Chain(names[number % len(names)], f"b{number}-") for number in range(clients)]
    counts = asyncio.run(_run(cluster, chains, count))
    result = Result(
        {name: counts[name] for name in ("pairs", "missed", "pushes failed", "reads failed")}
    )
    result.require(not counts["missed"], f"{counts['missed']} reads missed their push")
    result.require(counts["pairs"] >= count, "too many requests failed")
    return result


async def _run(cluster: Deployment, chains: list[Chain], count: int) -> Counter[str]:
    counts: Counter[str] = Counter()

    async def client(session: GitSession, chain: Chain) -> None:
        while (
            counts["pairs"] < count
            and counts["pushes failed"] + counts["reads failed"] < len(chains) + count / 100
        ):
            if not await chain.push(session, random.choice(cluster.at_home).url):
                counts["pushes failed"] += 1
                continue
            try:
                seen = await chain.read(session, random.choice(cluster.far).url)
            except FAILURES:
                counts["reads failed"] += 1
            else:
                counts.update(pairs=1, missed=seen != chain.oids[-1])

    async with GitSession(cluster.headers) as session:
        await asyncio.gather(*(client(session, chain) for chain in chains))
    return counts

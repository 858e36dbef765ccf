"""Kills the home region under load, and recovers the cluster from its read replicas.

``repo recover --all`` reports the recovered version of each repository. The new cluster must
contain all acknowledged pushes up to that version, and no later ones. Then the old nodes restart
and accept a push, which must not appear in the new cluster.
"""

import asyncio
import random
from collections.abc import Mapping

from node.cli.deploy.local import processes
from tests.longruns.nemesis.history import ZERO
from tests.longruns.regions.chain import Chain
from tests.support.cluster.lab import Lab, lab
from tests.support.regions.deployment import Deployment, cli
from tests.support.regions.git_session import GitSession
from tests.support.regions.result import Result

REPOSITORIES = 3
BRANCHES = 2
PAUSE_S = 0.02


def recovery(cluster: Deployment, load_s: float = 10.0, new_nodes: int = 3) -> Result:
    names = [cluster.repository("recovery") for _ in range(REPOSITORIES)]
    for name in names:
        cluster.read_replica(name)
    chains = [Chain(name, f"b{number}") for name in names for number in range(BRANCHES)]
    source = cluster.far[0].id
    backup = cluster.folder / f"backup-{random.randbytes(4).hex()}"
    recover = (
        "repo",
        "recover",
        "--all",
        "--from",
        source,
        "--node",
        source,
        "--into",
        str(backup),
        "--accept-loss",
        "--json",
    )
    result = Result({})
    result.require(
        cluster.cli(*recover, ok=False).code, "the command did not refuse while home was up"
    )
    try:
        asyncio.run(_kill_under_load(cluster, chains, load_s))
        kept = {
            each["repo_id"]: each["version"]
            for each in cluster.cli(*recover).json()["repositories"]
        }
        with lab("direct", new_nodes, access="tokens") as new:
            cli(new.home, "restore", str(backup))
            # The old token works, because the accounts were recovered too.
            tips = _tips(new, cluster.headers, chains)
            _compare(result, chains, kept, tips)
            cluster.start_all()
            for chain, tip in zip(chains, _tips(cluster, cluster.headers, chains), strict=True):
                result.require(
                    chain.position(tip) >= len(chain.oids) - 1,
                    f"the old nodes have lost a push to {chain}",
                )
            result.require(
                asyncio.run(_push_once(cluster, chains[0])),
                "the old nodes took no push after their return",
            )
            result.require(
                _tips(new, cluster.headers, chains) == tips,
                "the old nodes have changed the new cluster",
            )
    finally:
        cluster.start_all()
    return result


async def _kill_under_load(cluster: Deployment, chains: list[Chain], load_s: float) -> None:
    async def push(session: GitSession, chain: Chain) -> None:
        while await chain.push(session, random.choice(cluster.at_home).url) or not killed:  # noqa: ASYNC110
            await asyncio.sleep(PAUSE_S)

    victims = [processes.running(node) for node in cluster.at_home]
    killed = False
    async with GitSession(cluster.headers) as session, asyncio.TaskGroup() as group:
        for chain in chains:
            group.create_task(push(session, chain))
        await asyncio.sleep(load_s)
        for process in victims:
            process.kill()
        killed = True
    assert not processes.wait_gone(victims, 10.0)


def _compare(result: Result, chains: list[Chain], kept: Mapping[str, int], tips: list[str]) -> None:
    missing = 0
    for chain, tip in zip(chains, tips, strict=True):
        present = chain.position(tip)
        missing += max(0, len(chain.oids) - 1 - present)
        for position, version in enumerate(chain.versions):
            if (
                position
                and version
                and (position <= present) != (version <= kept[chain.repository])
            ):
                state = "present" if position <= present else "missing"
                result.bad.append(
                    f"{chain}: the command named version {kept[chain.repository]}, "
                    f"and {version} is {state}"
                )
    result.figures |= {
        "acknowledged pushes": sum(len(chain.oids) - 1 for chain in chains),
        "missing, as named": missing,
    }
    result.require(any(tip != ZERO for tip in tips), "no push has reached a read replica")


def _tips(cluster: Lab, headers: Mapping[str, str], chains: list[Chain]) -> list[str]:
    async def read() -> list[str]:
        async with GitSession(headers) as session:
            return [await chain.read(session, cluster.node(1).url) for chain in chains]

    return asyncio.run(read())


async def _push_once(cluster: Deployment, chain: Chain) -> bool:
    async with GitSession(cluster.headers) as session:
        for _ in range(20):
            if await chain.push(session, cluster.at_home[0].url):
                return True
            await asyncio.sleep(0.5)
    return False

"""Pushes to the same branches from both regions while the link is cut repeatedly. Each policy has
its own repository.

Afterwards the two regions must agree, and every acknowledged commit must be in a branch or a
conflict ref at home. With ``manual``, a person merges the conflicts before each cut and at the end.
"""

import asyncio
import random
import tempfile
import time
from pathlib import Path

from node.cli.client.rest import get
from node.cli.deploy.local.home import ClusterNode
from tests.support.cluster.harness import git
from tests.support.regions.deployment import Deployment
from tests.support.regions.git_session import GitSession
from tests.support.regions.ledger import MEET_TIMEOUT_S, Ledger
from tests.support.regions.result import Result

POLICIES = ("keep-both", "last-writer-wins", "manual")
PUSH_TIMEOUT_S = 8.0
"""Multiplied by the push rate, this timeout limits the number of requests in flight."""


def outposts(
    cluster: Deployment,
    writes: str = "cut-off",
    branches: int = 50,
    cuts: int = 10,
    cut_s: float = 60.0,
    up_s: float = 20.0,
    rate: float = 1.0,
) -> Result:
    """``rate`` is the number of pushes per second to each repository, in each region."""
    return asyncio.run(_Run(cluster, writes, branches, rate).run(cuts, cut_s, up_s))


class _Run:
    def __init__(self, cluster: Deployment, writes: str, branches: int, rate: float) -> None:
        self.cluster = cluster
        self.branches = branches
        self.rate = rate
        self.ledgers = {
            policy: Ledger(cluster.outpost(policy, writes, policy), cluster.headers)
            for policy in POLICIES
        }
        self.home_url = cluster.at_home[0].url
        self.far_url = cluster.far[0].url
        self.merged = 0
        self.done = False

    async def run(self, cuts: int, cut_s: float, up_s: float) -> Result:
        async with (
            GitSession(self.cluster.headers, PUSH_TIMEOUT_S) as session,
            asyncio.TaskGroup() as group,
        ):
            for ledger in self.ledgers.values():
                for nodes in (self.cluster.at_home, self.cluster.far):
                    group.create_task(self._push(session, group, ledger, nodes))
            await asyncio.to_thread(self._cut, cuts, cut_s, up_s)
            self.done = True
        result = Result({}, session.internal_errors[:5])
        for policy, ledger in self.ledgers.items():
            result.bad += await (
                self._unmet_after_merging(ledger) if policy == "manual" else self._unmet(ledger)
            )
            conflicts = (
                self.merged + len(self._conflicts(ledger))
                if policy == "manual"
                else len(self._conflicts(ledger))
            )
            result.figures[policy] = {**ledger.counts, "conflicts": conflicts}
            result.require(
                ledger.counts["outpost"] and conflicts,
                f"{policy}: no push to the outpost, or no conflict",
            )
        return result

    async def _push(
        self,
        session: GitSession,
        group: asyncio.TaskGroup,
        ledger: Ledger,
        nodes: list[ClusterNode],
    ) -> None:
        while not self.done:
            ref = f"refs/heads/b{random.randrange(self.branches):04}"
            group.create_task(ledger.extend(session, random.choice(nodes).url, ref))
            await asyncio.sleep(random.uniform(0.5, 1.5) / self.rate)

    def _cut(self, cuts: int, cut_s: float, up_s: float) -> None:
        for _ in range(cuts):
            time.sleep(up_s)
            self._merge(self.ledgers["manual"])
            with self.cluster.cut():
                time.sleep(cut_s)
        time.sleep(up_s)

    async def _unmet(self, ledger: Ledger, timeout_s: float = MEET_TIMEOUT_S) -> list[str]:
        return await ledger.unmet(self.home_url, self.far_url, timeout_s)

    async def _unmet_after_merging(self, ledger: Ledger) -> list[str]:
        give_up_at = time.monotonic() + MEET_TIMEOUT_S
        while True:
            await asyncio.to_thread(self._merge, ledger)
            wrong = await self._unmet(ledger, 2.0)
            if not wrong or time.monotonic() > give_up_at:
                return wrong

    def _conflicts(self, ledger: Ledger) -> list[dict[str, str]]:
        found = []
        query = ""
        while query is not None:
            page = get(
                self.home_url, f"/repos/{ledger.repository}/conflicts?limit=1000{query}"
            ).body
            found += page["conflicts"]
            query = page["next"] and f"&cursor={page['next']}"
        return found

    def _merge(self, ledger: Ledger) -> None:
        """Each merge is one atomic push, which fails if the branch has moved meanwhile."""
        conflicts = self._conflicts(ledger)
        if not conflicts:
            return
        with tempfile.TemporaryDirectory(prefix="gitquorum-merge-") as name:
            folder = Path(name)
            url = ledger.at(self.home_url)
            ledger.mirror(self.home_url, folder)
            for each in conflicts:
                ref = each["ref"]
                parents = ("-p", each["ref"], "-p", each["oid"])
                merge = git(
                    "commit-tree", *parents, "-m", "merge", f"{ref}^{{tree}}", cwd=folder
                ).out.strip()
                if not git(
                    "push",
                    "--atomic",
                    url,
                    f"{merge}:{ref}",
                    f":{each['name']}",
                    cwd=folder,
                    ok=False,
                ).code:
                    git("update-ref", ref, merge, cwd=folder)
                    ledger.acknowledged.add(merge)
                    self.merged += 1

"""Tests bounded reads in Europe during partitions and clock jumps. A read's true age must not
exceed its bound or reported age.

The true age runs from the moment when the oldest missing push was acknowledged until the moment
when the read began.
"""

import asyncio
import random
import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

from node.cli.client.rest import NodeSilent, request
from node.cli.deploy.local.home import ClusterNode
from tests.longruns.nemesis.history import ZERO
from tests.longruns.regions.chain import Chain
from tests.support.cluster.harness import PATIENCE_S
from tests.support.regions.deployment import Deployment
from tests.support.regions.git_session import FAILURES, GitSession
from tests.support.regions.result import Result
from tests.support.waiting import wait

HOUR_S = 3600
PUSH_PAUSE_S = 0.1
READ_TIMEOUT_S = 8.0
"""Longer than the node's own timeout.
Multiplied by the request rate, it limits the number of requests in flight."""
ROUNDING_S = 0.1
"""The rounding error of ``X-Gitquorum-Age``."""


@dataclass(frozen=True, slots=True)
class Answer:
    asked_at: float
    answered_at: float
    oid: str
    age_s: float | None


def bounded(
    cluster: Deployment,
    bound_s: int = 10,
    cut_s: float = 60.0,
    rate: int = 100,
    jump_s: float = 2.0,
) -> Result:
    """Runs the check. Before the link is cut, each clock jump lasts ``jump_s`` seconds."""
    return asyncio.run(_Run(cluster, bound_s, cut_s, rate, jump_s).run())


class _Run:
    def __init__(
        self, cluster: Deployment, bound_s: int, cut_s: float, rate: int, jump_s: float
    ) -> None:
        self.cluster = cluster
        self.bound_s = bound_s
        self.cut_s = cut_s
        self.rate = rate
        self.jump_s = jump_s
        self.chain = Chain(cluster.repository("bounded"))
        cluster.read_replica(self.chain.repository)
        self.answers: list[Answer] = []
        self.refused_at: list[float] = []
        self.jumps: set[tuple[str, int]] = set()
        self.cut_at = self.restored_at = 0.0
        self.done = False

    async def run(self) -> Result:
        async with (
            GitSession(self.cluster.headers, READ_TIMEOUT_S) as session,
            asyncio.TaskGroup() as group,
        ):
            group.create_task(self._push(session))
            group.create_task(self._read_at_rate(session, group))
            await asyncio.to_thread(self._faults)
            self.done = True
        result = self._judge()
        result.bad += session.internal_errors[:5]
        return result

    async def _push(self, session: GitSession) -> None:
        while not self.done:
            await self.chain.push(session, random.choice(self.cluster.at_home).url)
            await asyncio.sleep(PUSH_PAUSE_S)

    async def _read_at_rate(self, session: GitSession, group: asyncio.TaskGroup) -> None:
        due_at = time.monotonic()
        while not self.done:
            group.create_task(self._read(session))
            due_at = max(due_at + 1 / self.rate, time.monotonic() - 1.0)
            await asyncio.sleep(due_at - time.monotonic())

    async def _read(self, session: GitSession) -> None:
        url = self.chain.at(random.choice(self.cluster.far).url)
        asked_at = time.monotonic()
        try:
            listing = await session.list(url, consistency=f"bounded={self.bound_s}")
        except FAILURES:
            self.refused_at.append(asked_at)
            return
        age = listing.headers.get("X-Gitquorum-Age")
        self.answers.append(
            Answer(
                asked_at,
                time.monotonic(),
                listing.refs.get(self.chain.ref, ZERO),
                None if age is None else float(age),
            )
        )

    def _faults(self) -> None:
        nodes = self.cluster.nodes
        for node in nodes:
            for offset_s in (HOUR_S, -HOUR_S):
                self._jump([node], offset_s, self.jump_s)
        self._wait_for_an_answer("before the cut")
        with self.cluster.cut():
            self.cut_at = time.monotonic()
            # Set the clock back before the bound expires. An age based only on the wall clock would
            # never reach the bound.
            for offset_s in (0, -HOUR_S, 0, HOUR_S):
                self._jump(
                    nodes,
                    offset_s,
                    min(self.bound_s, self.cut_s) / 4 if offset_s == 0 else self.cut_s / 4,
                )
            time.sleep(max(0.0, self.cut_at + self.cut_s - time.monotonic()))
            self.restored_at = time.monotonic()
        self._wait_for_an_answer("after the cut")
        time.sleep(self.bound_s)

    def _wait_for_an_answer(self, when: str) -> None:
        since = time.monotonic()
        wait(
            lambda: self.answers and self.answers[-1].asked_at > since,
            PATIENCE_S,
            f"a bounded read is answered {when}",
        )

    def _jump(
        self, nodes: list[ClusterNode] | tuple[ClusterNode, ...], offset_s: int, hold_s: float
    ) -> None:
        for node in nodes:
            self.cluster.set_clock(node, offset_s)
        try:
            time.sleep(hold_s)
            if len(nodes) == 1 and abs(self._shown_offset_s(nodes[0]) - offset_s) < 60:
                self.jumps.add((nodes[0].id, offset_s))
        finally:
            for node in nodes:
                self.cluster.set_clock(node, 0)

    def _shown_offset_s(self, node: ClusterNode) -> float:
        with suppress(NodeSilent, KeyError):
            health = request(node.url, "GET", "/health", headers=self.cluster.headers).body
            shown = health["timestamp"]
            return (datetime.fromisoformat(shown) - datetime.now(UTC)).total_seconds()
        return 0.0

    def _judge(self) -> Result:
        ages = [(self.chain.age_s(each.oid, each.asked_at), each.age_s) for each in self.answers]
        too_old = sum(true > self.bound_s for true, _ in ages)
        understated = sum(said is None or true > said + ROUNDING_S for true, said in ages)
        answered, refused, pushed = (
            sum(self.cut_at < at < self.restored_at for at in moments)
            for moments in (
                [each.asked_at for each in self.answers],
                self.refused_at,
                self.chain.acknowledged_at,
            )
        )
        # A node may wait for a short outage to end, instead of refusing.
        held = sum(
            self.cut_at < each.asked_at < self.restored_at - self.bound_s
            and each.answered_at > self.restored_at
            for each in self.answers
        )
        result = Result(
            {
                "pushes": len(self.chain.oids) - 1,
                "answers": len(ages),
                "refusals": len(self.refused_at),
                "answers during the cut": answered,
                "refusals during the cut": refused,
                "reads held until its end": held,
                "oldest answer, s": round(max(true for true, _ in ages), 2),
                "clock jumps seen": len(self.jumps),
            }
        )
        result.require(not too_old, f"{too_old} answers were older than {self.bound_s} s")
        result.require(
            not understated,
            f"{understated} answers were older than X-Gitquorum-Age said, or lacked it",
        )
        result.require(refused or held, "the cut neither refused nor held any read")
        result.require(pushed, "home took no push during the cut")
        result.require(
            len(self.jumps) == 2 * len(self.cluster.nodes),
            f"only these clocks jumped: {sorted(self.jumps)}",
        )
        return result

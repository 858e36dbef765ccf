"""A workload that grants and revokes access through any node, while the accounts concerned keep
reading from all nodes.

A change with an unknown outcome may take effect at any later time. It is therefore repeated until
it is acknowledged, and that account's access is never changed again.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import aiohttp

from api.freshness import CONSISTENCY_HEADER
from tests.longruns.nemesis.checks.grants import Change, GrantFindings, Probe, check_grants
from tests.longruns.nemesis.clients import Recorder, refusal_of
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.history import Outcome
from tests.support.values.access import user

MAX_AGE_S = 3.0
"""The nodes' ``access_max_age_s``.
It is shorter than many faults, so that a node that is cut off has to stop serving."""
SETTINGS = {"GITQUORUM_ACCESS_MAX_AGE_S": str(MAX_AGE_S)}
WAYS = {
    # record: (its field that gives access, the repository that this opens, whether it is too long
    # to be stored in the record)
    "rights/few": ("grants", "rights/few", False),
    "rights/many": ("grants", "rights/many", True),
    "crowd": ("members", "crowd/web", True),
}
ACCOUNTS = 600
IDLE_ACCOUNTS = 150
PER_REQUEST = 50
CHANGERS_PER_WAY = 2
TIMEOUT_S = 10.0


class Grants:
    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._rng = Random(f"{seed} grants")
        self._unused = [f"guest-{number}" for number in range(ACCOUNTS)]
        self._repositories: dict[str, str] = {}
        """The repository of each account that has been used."""
        self._changes: dict[str, list[Change]] = {}
        self._probes: list[Probe] = []
        self._outcomes = Counter[str]()

    async def prepare(self) -> None:
        insist = self._cluster.insist
        idle = [f"idle-{number}" for number in range(IDLE_ACCOUNTS)]
        names = [*self._unused, *idle]
        for first in range(0, len(names), PER_REQUEST):
            await insist(
                "PATCH",
                "/access",
                {name: user(name) for name in names[first : first + PER_REQUEST]},
            )
        await insist("PATCH", "/access", {name: {"kind": "group"} for name in ("rights", "crowd")})
        for record, (field, repository, is_long) in WAYS.items():
            await insist("POST", "/repos", {"repo_id": repository}, (201, 409))
            await insist(
                "PATCH",
                "/access",
                {record: {field: dict.fromkeys(idle if is_long else idle[:1], "read")}},
            )

    async def live(self, until: asyncio.Event, pace: float) -> None:
        async with self._session() as session, asyncio.TaskGroup() as group:
            for record in list(WAYS) * CHANGERS_PER_WAY:
                group.create_task(self._keep_changing(session, record, until, pace))

    async def settle(self) -> list[str]:
        """Lets every account that was used read from every node.
        Returns the nodes that give no answer."""
        await asyncio.sleep(MAX_AGE_S)
        async with self._session() as session:
            for node in self._cluster.members:
                for account in self._changes:
                    for _ in range(60):
                        if await self._probe(session, account, node):
                            break
                        await asyncio.sleep(0.5)
                    else:
                        return [f"node-{node} neither allows nor refuses {account}"]
        return []

    def judge(self, file: Path) -> GrantFindings:
        """Checks the history, and saves it in ``file``."""
        changes = {
            account: [vars(change) for change in each] for account, each in self._changes.items()
        }
        file.write_text(json.dumps({"changes": changes, "probes": self._probes}))
        found = check_grants(self._changes, self._probes, MAX_AGE_S)
        found.counts.update(self._outcomes)
        return found

    async def _keep_changing(
        self, session: aiohttp.ClientSession, record: str, until: asyncio.Event, pace: float
    ) -> None:
        field, repository, _ = WAYS[record]
        while self._unused and not until.is_set():
            account = self._unused.pop()
            is_certain = True
            changes = self._changes[account] = []
            self._repositories[account] = repository
            while is_certain and not until.is_set():
                change = Change(grants=len(changes) % 2 == 0, start=self._recorder.now())
                changes.append(change)
                patch = {record: {field: {account: "read" if change.grants else None}}}
                while not until.is_set():
                    outcome = await self._send(session, patch)
                    if outcome is Outcome.COMMITTED:
                        change.acknowledged_at = self._recorder.now()
                        break
                    is_certain &= outcome is not Outcome.UNKNOWN
                    await asyncio.sleep(0.3)
                stale_s = 0 if change.grants else MAX_AGE_S
                await self._read_for(
                    session,
                    account,
                    self._rng.uniform(0.2, 2) + stale_s,
                    pace,
                )

    async def _read_for(
        self, session: aiohttp.ClientSession, account: str, seconds: float, pace: float
    ) -> None:
        """Reads from random nodes. A node that does not answer delays no other read."""
        ends_at = self._recorder.now() + seconds
        async with asyncio.TaskGroup() as group:
            while self._recorder.now() < ends_at:
                group.create_task(
                    self._probe(session, account, self._rng.choice(self._cluster.members))
                )
                await asyncio.sleep(pace * 0.25)

    async def _send(self, session: aiohttp.ClientSession, patch: Mapping[str, Any]) -> Outcome:
        url = self._cluster.urls[self._rng.choice(self._cluster.members)]
        outcome = Outcome.UNKNOWN
        try:
            async with session.patch(
                f"{url}/access", json=patch, headers=self._cluster.authorization
            ) as answer:
                if answer.status == 200:
                    outcome = Outcome.COMMITTED
                elif answer.status >= 400:
                    outcome = refusal_of(answer.status, await answer.read()).outcome
                if answer.status == 500 or 400 <= answer.status < 500:
                    self._recorder.odd.append(f"{patch}: {answer.status} {await answer.text()}")
        except aiohttp.ClientConnectorError:
            outcome = Outcome.UNSENT
        except aiohttp.ClientError, TimeoutError, OSError:
            pass
        self._outcomes[f"changes {outcome.value}"] += 1
        return outcome

    async def _probe(self, session: aiohttp.ClientSession, account: str, node: int) -> bool:
        """Records whether the node allows a read, and returns whether it has decided. A node that
        is cut off serves a local read. A local 404 may also mean that the node lacks the
        repository, so a linearizable read must confirm it."""
        url = f"{self._cluster.nodes[node].url}/repos/{self._repositories[account]}/refs"
        start = self._recorder.now()
        with suppress(aiohttp.ClientError, TimeoutError, OSError):
            for consistency in ("local", "linearizable"):
                headers = {
                    "Authorization": f"Bearer {account}-read",
                    CONSISTENCY_HEADER: consistency,
                }
                async with session.get(url, headers=headers) as answer:
                    if (status := answer.status) != 404:
                        break
            if status in (200, 401, 403, 404):
                self._probes.append(
                    Probe(account, node, start, self._recorder.now(), status == 200)
                )
                return True
        return False

    @staticmethod
    def _session() -> aiohttp.ClientSession:
        connector = aiohttp.TCPConnector(force_close=True, limit=0)
        return aiohttp.ClientSession(
            connector=connector, timeout=aiohttp.ClientTimeout(total=TIMEOUT_S)
        )

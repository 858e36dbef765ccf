"""GitHub's API of one repository, for the workloads with pull requests.
Each call goes to a random node."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Any, NamedTuple

import aiohttp

from tests.longruns.nemesis.checks.pulls import Move
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder, refusal_of
from tests.longruns.nemesis.faulty_cluster import PATIENCE_S, FaultyCluster
from tests.longruns.nemesis.history import Outcome
from tests.support.cluster.harness import git
from tests.support.github import file
from tests.support.values.access import user

BASE = "refs/heads/main"
TIMEOUT_S = 30.0
RETRY_S = 0.5
PAGE = 100


class Answer(NamedTuple):
    outcome: Outcome
    start: float
    end: float
    status: int = 0
    body: Any = None

    @property
    def ok(self) -> bool:
        return self.outcome is Outcome.COMMITTED


class PullClient:
    def __init__(
        self, cluster: FaultyCluster, recorder: Recorder, rng: Random, repository: str
    ) -> None:
        self.repository = repository
        self.until = asyncio.Event()
        """Once it is set, no call is repeated."""
        self._cluster = cluster
        self._recorder = recorder
        self._rng = rng
        self._reader = ""

    async def create(self, people: Sequence[str], **fields: Any) -> None:
        """Creates the repository, and an account with these ``fields`` for each of its writers."""
        insist = self._cluster.insist
        grants = dict.fromkeys(people, "write")
        await insist("PATCH", "/access", {name: user(name, **fields) for name in people})
        await insist("PATCH", "/access", {self.repository.partition("/")[0]: {"kind": "group"}})
        await insist("POST", "/repos", {"repo_id": self.repository}, (201, 409))
        await insist("PATCH", "/access", {self.repository: {"grants": grants}})
        self._reader = people[0]

    async def add_file(self, path: str, content: str = "1\n") -> str:
        """Commits a file to the base while that has no rule, and returns its tip."""
        add = partial(self.send, self._reader, "PUT", f"contents/{path}", file(content), (422,))
        await self.decided(add)
        return str((await self.read("git/ref/heads/main"))["object"]["sha"])

    async def protect(self, **rule: Any) -> None:
        await self._cluster.insist("PATCH", "/access", {self.repository: {"protect": {BASE: rule}}})

    async def decided(self, send: Callable[[], Awaitable[Answer]]) -> Answer:
        """Repeats a call until it is acknowledged or refused, or the run ends."""
        gives_up_at = self._recorder.now() + PATIENCE_S
        while True:
            answer = await send()
            is_over = self.until.is_set() or answer.end > gives_up_at
            if is_over or answer.outcome in (Outcome.COMMITTED, Outcome.REJECTED):
                return answer
            await asyncio.sleep(RETRY_S)

    async def send(
        self,
        by: str,
        method: str,
        path: str,
        body: object = None,
        refusals: Collection[int] = (),
        node: int = 0,
    ) -> Answer:
        """``refusals`` are the statuses with which a healthy cluster may refuse this call.
        A ``path`` that begins with a slash is not relative to the repository."""
        node = node or self._rng.choice(self._cluster.members)
        target = path if path.startswith("/") else f"/api/v3/repos/{self.repository}/{path}"
        url = f"{self._cluster.nodes[node].url}{target}"
        headers = {"Authorization": f"Bearer {by}-write"}
        start = self._recorder.now()
        try:
            async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session:
                # aiohttp would otherwise repeat a PUT whose connection has broken.
                session._retry_connection = False
                async with session.request(method, url, json=body, headers=headers) as response:
                    status = response.status
                    said = await response.json(content_type=None)
        except aiohttp.ClientConnectorError:
            return Answer(Outcome.UNSENT, start, self._recorder.now())
        except aiohttp.ClientError, TimeoutError, OSError:
            return Answer(Outcome.UNKNOWN, start, self._recorder.now())

        if status < 300:
            outcome = Outcome.COMMITTED
        elif status in refusals:
            outcome = Outcome.REJECTED
        else:
            problem = json.dumps({"type": said.get("documentation_url")}).encode()
            is_unknown = refusal_of(status, problem).outcome is Outcome.UNKNOWN
            outcome = Outcome.UNKNOWN if is_unknown else Outcome.ABORTED
            if status <= 500 and status != 429:
                self._recorder.odd.append(f"{method} {url}: {status} {said}")
        return Answer(outcome, start, self._recorder.now(), status, said)

    async def read(self, path: str, node: int = 0) -> Any:
        answer = await self.decided(partial(self.send, self._reader, "GET", path, node=node))
        assert answer.ok, f"{path} cannot be read: {answer}"
        return answer.body

    async def present_version(self) -> int:
        path = f"/repos/{self.repository}"
        status, shown = await self._cluster.answered(self._cluster.members[0], path)
        assert status == 200, shown
        return int(shown["version"])

    async def listed(self, path: str, node: int) -> list[Any]:
        found: list[Any] = []
        for number in count(1):
            page = await self.read(f"{path}per_page={PAGE}&page={number}", node)
            found += page
            if len(page) < PAGE:
                break
        return found

    def moves(self, seen: FinalChecks, version: int, start: str) -> Sequence[Move]:
        """Returns the moves of the base from ``start``, up to a version.
        Stock git lists their files."""
        node = self._cluster.nodes[min(seen.replicas[self.repository])]
        bare = node.place.data / seen.folders[self.repository]
        updates = [
            update
            for change in seen.chains[self.repository]
            if change.version <= version
            for request in change.requests
            for update in request.updates
            if update.ref == BASE and update.old != update.new
        ]
        changed = partial(git, "diff-tree", "-r", "--name-only", cwd=bare)
        later = updates[[each.new for each in updates].index(start) + 1 :]
        return [Move(each.new, tuple(changed(each.old, each.new).out.split())) for each in later]

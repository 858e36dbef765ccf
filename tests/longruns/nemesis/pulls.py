"""A workload of authors and reviewers, whose pull requests go into one protected branch.

A request is approved first. Then its merge meets a veto, or races with a veto, a push or another
merge. Each review has a text of its own, so a repeat after an unknown outcome is another review.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass
from functools import partial
from itertools import count, cycle
from pathlib import Path
from random import Random
from typing import Any

from tests.longruns.nemesis.checks import pulls as checks
from tests.longruns.nemesis.checks.pulls import Call, PullFindings, Request, Review
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.history import Outcome
from tests.longruns.nemesis.pull_client import Answer, PullClient
from tests.support.github import file

AUTHORS = ("amy", "ben", "cleo", "dan")
APPROVER = "rita"
OBJECTOR = "victor"
METHODS = ("merge", "squash", "rebase")
EVENTS = {checks.APPROVE: "APPROVE", checks.VETO: "REQUEST_CHANGES", checks.COMMENT: "COMMENT"}
LEAD_S_MAX = 5.0
"""The longest head start of a merge in a race."""


@dataclass
class Topic:
    name: str
    author: str
    number: int = 0
    head: str = ""
    """The latest commit that was acknowledged."""
    files: tuple[str, ...] = ()


class Pulls:
    repository = "reviewed/web"

    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self._cluster = cluster
        self._rng = Random(f"{seed} pulls")
        self._api = PullClient(cluster, recorder, self._rng, self.repository)
        self._calls: list[Call] = []
        self._serial = count(1)
        self._stories = cycle(
            (self._race_veto, self._veto, self._race_merge, self._race_veto, self._race_push)
        )
        self._root = ""
        self._merge_s = 0.1
        """How long the latest merge took."""
        self._version = 0
        self._stored: dict[int, list[Request]] = {}
        """What each node shows at ``_version``."""

    async def prepare(self) -> None:
        await self._api.create((*AUTHORS, APPROVER, OBJECTOR))
        self._root = await self._api.add_file("README")
        await self._api.protect(approvals=1)

    async def live(self, until: asyncio.Event, pace: float) -> None:
        self._api.until = until
        async with asyncio.TaskGroup() as group:
            for author in AUTHORS:
                group.create_task(self._keep_proposing(author, pace))

    async def settle(self) -> None:
        """Reads all requests from every node. It starts again if an unknown write arrives late."""
        self._api.until = asyncio.Event()
        while self._version != (version := await self._api.present_version()):
            self._version = version
            self._stored = {node: await self._requests(node) for node in self._cluster.members}

    def judge(self, seen: FinalChecks, minutes: float, folder: Path) -> PullFindings:
        """Checks the history against a node's disk, and saves it in ``folder``."""
        moves = self._api.moves(seen, self._version, self._root)
        requests, *others = self._stored.values()
        calls = [asdict(each) | {"outcome": each.outcome.value} for each in self._calls]
        saved = {"calls": calls, "requests": self._stored, "moves": moves}
        (folder / "pulls.json").write_text(json.dumps(saved))
        found = checks.check_pulls(self._calls, requests, moves)
        if any(each != requests for each in others):
            found.bad.append("the nodes show different pull requests")
        found.bad += checks.too_few(found.counts, minutes)
        return found

    # ------------------------------------------------------------ the life of a request

    async def _keep_proposing(self, author: str, pace: float) -> None:
        while not self._api.until.is_set():
            await asyncio.sleep(pace * self._rng.uniform(0.1, 0.5))
            topic = Topic(f"topic-{next(self._serial)}", author)
            if await self._propose(topic) and await self._approve(topic, APPROVER):
                await next(self._stories)(topic)
                await self._finish(topic)

    async def _propose(self, topic: Topic) -> bool:
        """After a failure, the author starts again on another branch."""
        branch = {"ref": f"refs/heads/{topic.name}", "sha": self._root}
        if not (await self._api.send(topic.author, "POST", "git/refs", branch)).ok:
            return False
        if not (await self._commit(topic, "first")).ok:
            return False
        body = {"title": f"Add {topic.name}", "head": topic.name, "base": "main"}
        answer = await self._api.send(topic.author, "POST", "pulls", body)
        topic.number = answer.body["number"] if answer.ok else 0
        self._record(topic, checks.OPEN, answer, told=topic.number)
        return answer.ok

    async def _veto(self, topic: Topic) -> None:
        await self._api.decided(partial(self._review, topic, OBJECTOR, checks.VETO))
        await self._api.decided(partial(self._merge, topic))
        await self._perhaps_give_in(topic)

    async def _race_veto(self, topic: Topic) -> None:
        await self._race(topic, partial(self._review, topic, OBJECTOR, checks.VETO))
        await self._perhaps_give_in(topic)

    async def _perhaps_give_in(self, topic: Topic) -> None:
        """Some vetoes stay, so that a late merge would show too."""
        if self._rng.random() < 0.5:
            await self._approve(topic, OBJECTOR)

    async def _race_merge(self, topic: Topic) -> None:
        comment = partial(self._review, topic, OBJECTOR, checks.COMMENT)
        await self._race(topic, partial(self._merge, topic), comment)

    async def _race_push(self, topic: Topic) -> None:
        async def push() -> None:
            self._record(topic, checks.PUSH, await self._commit(topic, "late"))

        await self._race(topic, push)
        if self._rng.random() < 0.5:
            await self._approve(topic, APPROVER)

    async def _race(self, topic: Topic, *rivals: Callable[[], Awaitable[object]]) -> None:
        """Starts each rival at some moment during a merge."""

        async def later(rival: Callable[[], Awaitable[object]]) -> None:
            await asyncio.sleep(self._rng.uniform(0, min(self._merge_s, LEAD_S_MAX)))
            await rival()

        await asyncio.gather(self._merge(topic), *map(later, rivals))
        await self._look(topic)

    async def _finish(self, topic: Topic) -> None:
        """Merges once more, also if the request is merged already. Then closes what is left."""
        await self._api.decided(partial(self._merge, topic))
        if not await self._look(topic):
            path = f"pulls/{topic.number}"
            await self._api.send(topic.author, "PATCH", path, {"state": "closed"}, (422,))
        await self._api.send(topic.author, "DELETE", f"git/refs/heads/{topic.name}")

    # ------------------------------------------------------------ calls

    async def _commit(self, topic: Topic, suffix: str) -> Answer:
        name = f"{topic.name}.{suffix}"
        body = file(name, branch=topic.name)
        answer = await self._api.send(topic.author, "PUT", f"contents/{name}", body)
        if answer.ok:
            topic.head = answer.body["commit"]["sha"]
            topic.files += (name,)
        return answer

    async def _approve(self, topic: Topic, by: str) -> bool:
        return (await self._api.decided(partial(self._review, topic, by, checks.APPROVE))).ok

    async def _review(self, topic: Topic, by: str, kind: str) -> Answer:
        text = f"review {next(self._serial)}"
        body = {"event": EVENTS[kind], "body": text, "commit_id": topic.head}
        files = topic.files
        answer = await self._api.send(by, "POST", f"pulls/{topic.number}/reviews", body, (422,))
        told = answer.body["id"] if answer.ok else None
        self._record(topic, kind, answer, by=by, text=text, files=files, told=told)
        return answer

    async def _merge(self, topic: Topic) -> Answer:
        body = {"merge_method": self._rng.choice(METHODS)}
        answer = await self._api.send(
            topic.author, "PUT", f"pulls/{topic.number}/merge", body, (405,)
        )
        self._record(topic, checks.MERGE, answer, told=answer.body["sha"] if answer.ok else None)
        if answer.ok:
            self._merge_s = answer.end - answer.start
        return answer

    async def _look(self, topic: Topic) -> bool:
        """Asks whether the request is merged, and whether the base has its file, in any order."""
        paths = [f"pulls/{topic.number}/merge", f"contents/{topic.files[0]}?ref=main"]
        is_merged = False
        for path in self._rng.sample(paths, len(paths)):
            answer = await self._api.send(topic.author, "GET", path, refusals=(404,))
            is_merged |= answer.ok
            if answer.ok or answer.status == 404:
                read = answer._replace(outcome=Outcome.COMMITTED)
                self._record(topic, checks.READ, read, told=answer.ok)
        return is_merged

    def _record(self, topic: Topic, kind: str, answer: Answer, **more: Any) -> None:
        self._calls.append(Call(topic.name, kind, answer.start, answer.end, answer.outcome, **more))

    # ------------------------------------------------------------ the final state

    async def _requests(self, node: int) -> list[Request]:
        requests = []
        for pull in await self._api.listed("pulls?state=all&", node):
            reviews = [
                Review(each["id"], each["user"]["login"], each["state"], each["body"])
                for each in await self._api.listed(f"pulls/{pull['number']}/reviews?", node)
            ]
            commit = pull["merge_commit_sha"] if pull["merged_at"] else None
            requests.append(Request(pull["number"], pull["head"]["ref"], commit, reviews))
        return requests

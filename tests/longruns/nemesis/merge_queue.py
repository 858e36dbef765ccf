"""A workload of automatic merges into a strict branch with code owners, and a stand-in for CI.

Every request is behind its base. Some fail only together with it, some wait for an owner, and some
are cancelled or pushed to while they are queued. CI builds each branch, on whatever node answers.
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

from tests.longruns.nemesis.checks import merge_queue as checks
from tests.longruns.nemesis.checks.merge_queue import Entry
from tests.longruns.nemesis.checks.pulls import Call, PullFindings, too_few
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.pull_client import Answer, PullClient
from tests.support.github import file

AUTHORS = ("quinn", "quentin", "queenie")
APPROVER = "ruth"
OWNER = "olga"
CI = "builder"
METHODS = ("merge", "squash", "rebase")
CANDIDATES = "refs/heads/gh-readonly-queue/"
POLL_S = 1.0
BUILD_S = (0.5, 3.0)
SETTLE_S = 300.0
"""How long the queue may take to become empty after the last fault."""


@dataclass
class Topic:
    name: str
    author: str
    file: str
    number: int = 0
    head: str = ""


class MergeQueue:
    repository = "queued/web"

    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self._recorder = recorder
        self._rng = Random(f"{seed} merge queue")
        self._api = PullClient(cluster, recorder, self._rng, self.repository)
        self._serial = count(1)
        self._stories = cycle(
            (
                (checks.CLASHING, self._ask),
                (".plain", self._ask),
                (checks.OWNED, self._wait_for_the_owner),
                (".plain", self._cancel),
                (".plain", self._ask),
                (".plain", self._push_late),
                (".plain", self._ask),
            )
        )
        self._calls: list[Call] = []
        self._topics: list[Topic] = []
        self._built: dict[str, list[str]] = {}
        """The files of each commit, from before CI first tries to report on it."""
        self._reported: set[str] = set()
        self._building: set[str] = set()
        self._without_owner: list[Topic] = []
        self._behind_failures: set[str] = set()
        self._root = ""
        self._start = ""
        self._version = 0
        self._entries: list[Entry] = []
        self._left: list[str] = []

    async def prepare(self) -> None:
        api = self._api
        await api.create((*AUTHORS, APPROVER, OWNER, CI))
        self._root = await api.add_file("CODEOWNERS", f"*{checks.OWNED} @{OWNER}\n")
        self._start = await api.add_file(checks.LEFT)
        await api.protect(approvals=1, statuses=["ci"], strict=True, code_owners=True)

    async def live(self, until: asyncio.Event, pace: float) -> None:
        self._api.until = until
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_building(until))
            for author in AUTHORS:
                group.create_task(self._keep_proposing(author, pace))

    async def settle(self) -> None:
        """Lets the queue become empty. It reads again if an unknown write arrives late."""
        api = self._api
        api.until = asyncio.Event()
        for topic in self._without_owner:
            await self._cancel_now(topic)
        gives_up_at = self._recorder.now() + SETTLE_S
        async with asyncio.TaskGroup() as group:
            is_empty = asyncio.Event()
            group.create_task(self._keep_building(is_empty))
            while self._recorder.now() < gives_up_at and await self._has_intents():  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            is_empty.set()
        while self._version != (version := await api.present_version()):
            self._version = version
            self._entries = [await self._entry(topic) for topic in self._topics]
            refs = await api.listed("git/matching-refs/heads/?", 0)
            self._left = [each["ref"] for each in refs if each["ref"].startswith(CANDIDATES)]

    def judge(self, seen: FinalChecks, minutes: float, folder: Path) -> PullFindings:
        moves = self._api.moves(seen, self._version, self._start)
        calls = [asdict(each) | {"outcome": each.outcome.value} for each in self._calls]
        saved = {"calls": calls, "entries": self._entries, "moves": moves, "built": [*self._built]}
        (folder / "merge-queue.json").write_text(json.dumps(saved))
        found = checks.check_queue(self._calls, self._entries, moves, self._built)
        found.counts["candidates built on a failing one"] = len(self._behind_failures)
        found.bad += [f"the candidate {ref} is left" for ref in self._left]
        found.bad += too_few(found.counts, minutes, checks.DUE_PER_MINUTE)
        return found

    # ------------------------------------------------------------ the life of a request

    async def _keep_proposing(self, author: str, pace: float) -> None:
        while not self._api.until.is_set():
            await asyncio.sleep(pace * self._rng.uniform(0.1, 0.5))
            suffix, story = next(self._stories)
            name = f"topic-{next(self._serial)}"
            topic = Topic(name, author, name + suffix)
            if await self._propose(topic) and (await self._approve(topic, APPROVER)).ok:
                await story(topic)
                await self._wait(topic, lambda intent: not intent)
                if await self._is_merged(topic):
                    await self._api.send(author, "DELETE", f"git/refs/heads/{name}")

    async def _propose(self, topic: Topic) -> bool:
        """After a failure, the author starts again on another branch."""
        send = partial(self._api.send, topic.author)
        branch = {"ref": f"refs/heads/{topic.name}", "sha": self._root}
        if not (await send("POST", "git/refs", branch)).ok:
            return False
        written = await send("PUT", f"contents/{topic.file}", file(branch=topic.name))
        if not written.ok:
            return False
        topic.head = written.body["commit"]["sha"]
        opened = await send("POST", "pulls", {"title": "Add", "head": topic.name, "base": "main"})
        if opened.ok:
            topic.number = opened.body["number"]
            self._topics.append(topic)
        return opened.ok

    async def _ask(self, topic: Topic) -> None:
        body = {"merge_method": self._rng.choice(METHODS), "sha": topic.head}
        await self._decided(topic, checks.ASK, topic.author, "PUT", "auto_merge", body)

    async def _wait_for_the_owner(self, topic: Topic) -> None:
        """Some owners never approve, so that a landing without them would show."""
        await self._ask(topic)
        self._without_owner.append(topic)
        await asyncio.sleep(self._rng.uniform(*BUILD_S))
        if self._rng.random() < 0.75 and (await self._approve(topic, OWNER)).ok:
            self._without_owner.remove(topic)

    async def _cancel(self, topic: Topic) -> None:
        await self._while_queued(topic, self._cancel_now)

    async def _cancel_now(self, topic: Topic) -> None:
        await self._decided(topic, checks.CANCEL, APPROVER, "DELETE", "auto_merge")

    async def _push_late(self, topic: Topic) -> None:
        async def push(topic: Topic) -> None:
            path = f"contents/{topic.name}{checks.LATE}"
            answer = await self._api.send(OWNER, "PUT", path, file(branch=topic.name))
            self._record(topic, checks.PUSH, answer)

        await self._while_queued(topic, push)

    async def _while_queued(self, topic: Topic, act: Callable[[Topic], Awaitable[None]]) -> None:
        """Acts at some moment during the candidate's build, or around its landing."""
        await self._ask(topic)
        await self._wait(topic, lambda intent: not intent or intent["queued"])
        await asyncio.sleep(self._rng.uniform(0, BUILD_S[1]))
        await act(topic)

    async def _approve(self, topic: Topic, by: str) -> Answer:
        kind = checks.OWNER_APPROVES if by == OWNER else "approve"
        body = {"event": "APPROVE", "commit_id": topic.head}
        return await self._decided(topic, kind, by, "POST", "reviews", body)

    async def _wait(self, topic: Topic, is_over: Callable[[Any], bool]) -> None:
        """``is_over`` gets the request's intent, or ``None``."""
        while not self._api.until.is_set() and topic not in self._without_owner:
            answer = await self._api.send(topic.author, "GET", f"pulls/{topic.number}")
            if answer.ok and is_over(answer.body["auto_merge"]):
                return
            await asyncio.sleep(POLL_S)

    async def _is_merged(self, topic: Topic) -> bool:
        path = f"pulls/{topic.number}/merge"
        return (await self._api.send(topic.author, "GET", path, refusals=(404,))).ok

    async def _decided(
        self, topic: Topic, kind: str, by: str, method: str, path: str, body: object = None
    ) -> Answer:
        async def send() -> Answer:
            answer = await self._api.send(by, method, f"pulls/{topic.number}/{path}", body, (422,))
            self._record(topic, kind, answer)
            return answer

        return await self._api.decided(send)

    def _record(self, topic: Topic, kind: str, answer: Answer) -> None:
        self._calls.append(Call(topic.name, kind, answer.start, answer.end, answer.outcome))

    # ------------------------------------------------------------ CI

    async def _keep_building(self, until: asyncio.Event) -> None:
        async with asyncio.TaskGroup() as group:
            while not until.is_set():
                answer = await self._api.send(CI, "GET", "git/matching-refs/heads/?per_page=1000")
                for each in answer.body if answer.ok else ():
                    commit = each["object"]["sha"]
                    is_new = commit not in self._reported and commit not in self._building
                    if is_new and each["ref"] != "refs/heads/main":
                        self._building.add(commit)
                        group.create_task(self._build(each["ref"], commit))
                await asyncio.sleep(POLL_S)

    async def _build(self, ref: str, commit: str) -> None:
        """After a failed call, the next poll starts again. A candidate may be gone by now."""
        send = partial(self._api.send, CI, refusals=(404, 422))
        tree = await send("GET", f"git/trees/{commit}")
        if tree.ok:
            files = [each["path"] for each in tree.body["tree"]]
            await asyncio.sleep(self._rng.uniform(*BUILD_S))
            if checks.fails(files) and self._is_sound(ref):
                self._behind_failures.add(commit)
            self._built[commit] = files
            body = {"context": "ci", "state": "failure" if checks.fails(files) else "success"}
            if (await send("POST", f"statuses/{commit}", body)).ok:
                self._reported.add(commit)
        self._building.remove(commit)

    def _is_sound(self, ref: str) -> bool:
        """Whether this is the candidate of a request that cannot fail by its own fault."""
        sound = (each for each in self._topics if not each.file.endswith(checks.CLASHING))
        return any(ref.startswith(f"{CANDIDATES}main/pr-{each.number}-") for each in sound)

    # ------------------------------------------------------------ the final state

    async def _has_intents(self) -> bool:
        return any(each["auto_merge"] for each in await self._api.listed("pulls?", 0))

    async def _entry(self, topic: Topic) -> Entry:
        pull = await self._api.read(f"pulls/{topic.number}")
        ending = pull.get("auto_merge_ended")
        return Entry(
            topic=topic.name,
            files=(topic.file,),
            commit=pull["merge_commit_sha"] if pull["merged"] else None,
            has_intent=bool(pull["auto_merge"]),
            cause=ending and ending["cause"],
        )

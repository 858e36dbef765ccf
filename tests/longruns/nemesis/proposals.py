"""A workload of readers who propose changes with stock git. A writer releases some of their
commits, and merges or closes each proposal.

At the end, every node must serve the commits of every proposal, and only merges may have moved a
ref that a clone sees.
"""

import asyncio
from collections import Counter
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.longruns.nemesis.checks.proposals import Stored, Topic, Write, flaws
from tests.longruns.nemesis.checks.pulls import PullFindings, too_few
from tests.longruns.nemesis.checks.replicas import FinalChecks
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.git_client import GitClient, told_by_git
from tests.longruns.nemesis.history import Outcome
from tests.longruns.nemesis.pull_client import BASE, PullClient
from tests.support.values.access import user

READERS = ("paula", "pete")
WRITER = "wanda"
PUSHES_MAX = 3
DUE_PER_MINUTE = {
    "acknowledged pushes to proposals": 4.0,
    "acknowledged releases": 1.0,
    "merged proposals": 0.5,
}


class Proposals:
    repository = "proposed/web"

    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self._cluster = cluster
        self._recorder = recorder
        self._rng = Random(f"{seed} proposals")
        self._api = PullClient(cluster, recorder, self._rng, self.repository)
        self._folder = TemporaryDirectory(prefix="gitquorum-proposals-")
        self._serial = count(1)
        self._clients: list[GitClient] = []
        self._root = ""
        self._topics: list[Topic] = []
        self._stored: dict[int, list[Stored]] = {}
        self._unserved: list[str] = []

    async def prepare(self) -> None:
        insist = self._cluster.insist
        await self._api.create((WRITER,))
        await insist("PATCH", "/access", {name: user(name) for name in READERS})
        grants = dict.fromkeys(READERS, "read")
        await insist("PATCH", "/access", {self.repository: {"grants": grants}})
        self._root = await self._api.add_file("README")
        self._clients = [self._new_client(name, name) for name in READERS]
        for client in self._clients:
            error = await self._fetch(client, self._cluster.members[0], ["refs/heads/main"])
            assert not error, error

    async def live(self, until: asyncio.Event, pace: float) -> None:
        self._api.until = until
        async with asyncio.TaskGroup() as group:
            for client in self._clients:
                group.create_task(self._keep_proposing(client, pace))

    async def settle(self) -> None:
        """Reads all proposals from every node. It starts again if an unknown write arrives late."""
        self._api.until = asyncio.Event()
        seen = 0
        while seen != (version := await self._api.present_version()):
            seen = version
            self._stored = {node: await self._proposals(node) for node in self._cluster.members}
        for node, stored in self._stored.items():
            refs = [f"refs/pull/{each.number}/head" for each in stored]
            client = self._new_client(WRITER, f"check-{node}")
            for start in range(0, len(refs), 100):
                if error := await self._fetch(client, node, refs[start : start + 100]):
                    self._unserved.append(f"node {node} cannot serve the proposals: {error}")
        self._folder.cleanup()

    def judge(self, seen: FinalChecks, minutes: float, folder: Path) -> PullFindings:
        """Checks the history against the nodes' answers and disks, and saves it in ``folder``."""
        stored, *others = self._stored.values()
        (folder / "proposals.txt").write_text("\n".join(map(repr, [*self._topics, *stored])))
        found = PullFindings(self._counts(stored), list(self._unserved))
        for topic in self._topics:
            own = [each for each in stored if each.label == topic.label]
            found.bad += [f"{topic.label}: {flaw}" for flaw in flaws(topic, own)]
        if any(each != stored for each in others):
            found.bad.append("the nodes show different proposals")
        moved = Counter(
            update.ref
            for change in seen.chains[self.repository]
            for request in change.requests
            for update in request.updates
            if update.old != update.new and not update.ref.startswith("refs/home/")
        )
        merges = found.counts["merged proposals"]
        if moved != {BASE: 1 + merges}:
            found.bad.append(f"after the first commit and {merges} merges, the moves are {moved}")
        found.bad += too_few(found.counts, minutes, DUE_PER_MINUTE)
        return found

    def _counts(self, stored: list[Stored]) -> Counter[str]:
        pushes = Counter(each.outcome for topic in self._topics for each in topic.pushes)
        releases = Counter(each.outcome for topic in self._topics for each in topic.releases)
        return Counter(
            {
                "acknowledged pushes to proposals": pushes[Outcome.COMMITTED],
                "pushes to proposals of unknown outcome": pushes[Outcome.UNKNOWN],
                "acknowledged releases": releases[Outcome.COMMITTED],
                "merged proposals": sum(each.state == "merged" for each in stored),
            }
        )

    # ------------------------------------------------------------ the life of a proposal

    async def _keep_proposing(self, client: GitClient, pace: float) -> None:
        while not self._api.until.is_set():
            topic = Topic(f"{client.name}:topic-{next(self._serial)}")
            self._topics.append(topic)
            for _ in range(self._rng.randint(1, PUSHES_MAX)):
                await asyncio.sleep(pace * self._rng.uniform(0.3, 1.0))
                await self._push(client, topic)
                if self._rng.random() < 0.5:
                    await self._release(topic)
            await self._end(topic)

    async def _push(self, client: GitClient, topic: Topic) -> None:
        name = topic.label.partition(":")[2]
        commit = await self._commit(client, name, topic)
        if not commit:
            return
        url = self._url(self._rng.choice(self._cluster.members))
        refspec = f"{commit}:refs/for/main/{name}"
        code, out, err = await client.git(self.repository, "push", "--porcelain", url, refspec)
        outcome = told_by_git(code, out, err).outcome if code else Outcome.COMMITTED
        topic.pushes.append(Write(commit, outcome))

    async def _commit(self, client: GitClient, name: str, topic: Topic) -> str:
        """Returns a commit that changes the topic's own file, or nothing after a timeout."""
        parent = topic.pushes[-1].commit if topic.pushes else self._root
        text = f"data <<END\n{name} {len(topic.pushes)}\nEND\n"
        script = (
            f"commit refs/heads/{name}\nmark :1\ncommitter a <a@example.org> now\n{text}"
            f"from {parent}\nM 644 inline {name}\n{text}\nget-mark :1\n"
        )
        words = ("fast-import", "--quiet", "--force", "--date-format=now")
        code, out, _ = await client.git(self.repository, *words, stdin=script.encode())
        return "" if code else out.strip()

    async def _release(self, topic: Topic) -> None:
        if number := await self._number(topic):
            commit = topic.pushes[-1].commit
            path = f"pulls/{number}/release"
            answer = await self._api.send(WRITER, "PUT", path, {"sha": commit}, (409,))
            topic.releases.append(Write(commit, answer.outcome))

    async def _end(self, topic: Topic) -> None:
        number = await self._number(topic)
        if number and self._rng.random() < 0.5:
            answer = await self._api.send(WRITER, "PUT", f"pulls/{number}/merge", {}, (405,))
            topic.is_merged = answer.ok
        if number and not topic.is_merged:
            path = f"pulls/{number}"
            await self._api.decided(
                partial(self._api.send, WRITER, "PATCH", path, {"state": "closed"}, (422,))
            )

    async def _number(self, topic: Topic) -> int:
        """Returns 0 if the topic has no open proposal, or if that is unknown."""
        answer = await self._api.decided(partial(self._api.send, WRITER, "GET", "pulls"))
        listed = answer.body if answer.ok else ()
        return next((each["number"] for each in listed if each["head"]["label"] == topic.label), 0)

    # ------------------------------------------------------------ clients

    def _new_client(self, account: str, folder: str) -> GitClient:
        client = GitClient(account, {}, self._recorder, Path(self._folder.name, folder))
        client.token = f"{account}-write"
        client.open()
        return client

    def _url(self, node: int) -> str:
        return f"{self._cluster.nodes[node].url}/{self.repository}.git"

    async def _fetch(self, client: GitClient, node: int, refs: list[str]) -> str:
        """Returns git's error, if there is one."""
        refspecs = (f"{ref}:{ref}" for ref in refs)
        code, _, err = await client.git(self.repository, "fetch", self._url(node), *refspecs)
        return err[-300:] if code else ""

    async def _proposals(self, node: int) -> list[Stored]:
        return [
            Stored(
                each["number"],
                each["head"]["label"],
                "merged" if each["merged_at"] else each["state"],
                each["head"]["sha"],
                each["proposal"]["released_sha"],
            )
            for each in await self._api.listed("pulls?state=all&", node)
        ]

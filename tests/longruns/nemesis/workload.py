"""The clients' workload: pushes, reads, deletions and creations on a changing set of repositories.

All clients build on the newest value that any of them has seen, so their pushes often conflict.
Some deliberately push on old values. A repository is retired after a fixed number of operations,
which keeps each history short enough to check as a whole. One active repository is repeatedly
deleted and recreated. Another repository has a single client and lives longer, so that its history
gets old enough to be compressed (K7).
"""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from random import Random

from tests.longruns.nemesis.clients import Client, Recorder
from tests.longruns.nemesis.faulty_cluster import FaultyCluster
from tests.longruns.nemesis.git_client import GitClient
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Update
from tests.support.regions.commits import SHA256_SUFFIX, Commits, format_of
from tests.support.regions.git_session import GitSession
from tests.support.regions.ledger import Ledger

REFS = (
    "refs/heads/main",
    "refs/heads/dev",
    "refs/tags/t",
    "refs/exps/ab/trial",
    "refs/meta/config",
)
NAME_PREFIXES = ("r", ".r", "_r")
STEADY = 3
OPERATIONS_MAX = 400
CHURN_OPERATIONS_MAX = 150
OLD_OPERATIONS_MAX = 4000
SWEEP_PAUSE_S = (0.5, 2.5)
KIB = 1024
LARGE_BYTES = {
    200: (1024 * KIB, 1536 * KIB),
    90: (512 * KIB, 1024 * KIB),
    40: (64 * KIB, 500 * KIB),
}
"""Maps n to the blob size range used for every n-th push.
The resulting packs fall on both sides of the inline size limits."""
OLD_KEPT = 20
PAUSE_S = (0.02, 0.15)
"""The pause between two operations of a client. ``pace`` multiplies this and the other pauses."""
BRANCH_PAUSE_S = (0.1, 0.5)
BRANCH_TIMEOUT_S = 3.0
BRANCHES = 3
REFUSED_PAUSE_S = 0.3
"""An extra pause after the cluster refuses an operation, because an immediate retry would fail
too."""


@dataclass
class Repository:
    """What the clients know about a repository. ``latest`` may be out of date."""

    name: str
    churns: bool
    operations_left: int
    exists: bool = False
    latest: dict[str, str] = field(default_factory=dict)
    old: list[Update] = field(default_factory=list)

    def learn(self, operation: Operation) -> None:
        """Updates the clients' view of the repository from an operation, if the operation's outcome
        is definite."""
        if operation.outcome is Outcome.REJECTED and operation.kind is Kind.CREATE:
            self.exists = True
        if operation.outcome is not Outcome.COMMITTED or operation.kind is Kind.LOCAL_READ:
            return
        match operation.kind:
            case Kind.READ:
                self.exists = operation.value is not None
                self.latest = dict(operation.value or ())
            case Kind.CREATE | Kind.DELETE:
                self.exists = operation.kind is Kind.CREATE
                self.latest = {}
            case Kind.PUSH:
                for update in operation.updates:
                    self.old = [*self.old[-OLD_KEPT:], update]
                    self.latest[update.ref] = update.new
                    if update.new == ZERO:
                        del self.latest[update.ref]


class Repositories:
    """All repositories of a run. Every second repository uses SHA-256."""

    def __init__(self) -> None:
        self.living: list[Repository] = []
        self.all: list[Repository] = []
        for number in range(STEADY + 1):
            self._found(churns=number == STEADY)
        self.old = self._new("old", OLD_OPERATIONS_MAX)

    def _found(self, churns: bool) -> None:
        self.living.append(
            self._new("churn", CHURN_OPERATIONS_MAX)
            if churns
            else self._new("steady", OPERATIONS_MAX)
        )

    def _new(self, owner: str, operations: int) -> Repository:
        number = len(self.all) + 1
        prefix = NAME_PREFIXES[number % len(NAME_PREFIXES)]
        suffix = "" if number % 2 else SHA256_SUFFIX
        name = f"{owner}/{prefix}{number}{suffix}"
        self.all.append(Repository(name, owner == "churn", operations))
        return self.all[-1]

    def visit_old(self) -> Repository:
        if self.old.operations_left <= 0:
            self.old = self._new("old", OLD_OPERATIONS_MAX)
        self.old.operations_left -= 1
        return self.old

    def visit(self, rng: Random) -> Repository:
        """Picks an active repository for an operation, and retires the repository when it reaches
        its operation limit."""
        repository = rng.choice(self.living)
        repository.operations_left -= 1
        if repository.operations_left <= 0:
            self.living.remove(repository)
            self._found(repository.churns)
        return repository


def blob_sizes(rng: Random) -> Iterator[int]:
    """Yields the size of the blob for each push of a client."""
    for number in count(rng.randrange(max(LARGE_BYTES))):
        yield next(
            (rng.randrange(*sizes) for every, sizes in LARGE_BYTES.items() if number % every == 0),
            60,
        )


class Person:
    """An HTTP client that chooses random operations.
    Client 0 is the only user of the long-lived repository."""

    def __init__(
        self,
        number: int,
        seed: int,
        urls: Mapping[int, str],
        repositories: Repositories,
        recorder: Recorder,
    ) -> None:
        self._rng = Random(f"{seed}/person/{number}")
        self._visit = partial(repositories.visit, self._rng) if number else repositories.visit_old
        self._urls = urls
        self._commits = Commits(f"person-{number} of {seed}", self._rng)
        self._sizes = blob_sizes(self._rng)
        self.client = Client(f"person-{number}", urls, recorder)

    async def live(self, until: asyncio.Event, pace: float = 1.0) -> None:
        while not until.is_set():
            repository = self._visit()
            done = await self._act(repository)
            repository.learn(done)
            refused = done.outcome in (Outcome.UNSENT, Outcome.ABORTED)
            await asyncio.sleep(
                pace * self._rng.uniform(*PAUSE_S) + (REFUSED_PAUSE_S if refused else 0.0)
            )

    async def _act(self, repository: Repository) -> Operation:
        rng = self._rng
        client = self.client
        node = self._rng.choice(tuple(self._urls))
        if not repository.exists and rng.random() < 0.8:
            return await client.create(node, repository.name)
        draw = rng.random()
        if repository.churns and draw < 0.10:
            action = client.delete if rng.random() < 0.7 else client.create
            return await action(node, repository.name)
        if draw < 0.40:
            return await client.read(node, repository.name, raw=rng.random() < 0.5)
        if draw < 0.50:
            return await client.read(node, repository.name, raw=rng.random() < 0.5, local=True)
        if draw < 0.55 and repository.old:
            return await self._push_on_old(repository, node)
        if draw < 0.60 and repository.latest:
            ref = rng.choice(sorted(repository.latest))
            return await client.push(
                node, repository.name, (Update(ref, repository.latest[ref], ZERO),), b""
            )
        chosen = rng.sample(REFS, 2 if draw < 0.68 else 1)
        return await self._push(
            repository, node, {ref: repository.latest.get(ref, ZERO) for ref in chosen}
        )

    async def _push(self, repository: Repository, node: int, olds: Mapping[str, str]) -> Operation:
        commits = self._commits.on(
            list(olds.values()), next(self._sizes), format_of(repository.name)
        )
        updates = tuple(
            Update(ref, old, commit.oid)
            for (ref, old), commit in zip(olds.items(), commits, strict=True)
        )
        return await self.client.push(node, repository.name, updates, commits[-1].pack)

    async def _push_on_old(self, repository: Repository, node: int) -> Operation:
        """Pushes on top of an old ref value, which has most likely been replaced."""
        update = self._rng.choice(repository.old)
        return await self._push(repository, node, {update.ref: update.old})


class GitUser:
    """A client that uses stock git."""

    def __init__(
        self, client: GitClient, seed: int, urls: Mapping[int, str], repositories: Repositories
    ) -> None:
        self._rng = Random(f"{seed}/{client.name}")
        self._repositories = repositories
        self._urls = urls
        self.client = client

    async def live(self, until: asyncio.Event, pace: float = 1.0) -> None:
        while not until.is_set():
            repository = self._repositories.visit(self._rng)
            node = self._rng.choice(tuple(self._urls))
            if self._rng.random() < 0.4:
                done: Operation | None = await self.client.read(node, repository.name)
            else:
                done = await self.client.push(node, repository.name, self._rng.choice(REFS))
            if done is not None:
                repository.learn(done)
            await asyncio.sleep(pace * self._rng.uniform(*PAUSE_S))


async def write_branches(
    cluster: FaultyCluster, ledger: Ledger, seed: int, until: asyncio.Event, pace: float = 1.0
) -> list[str]:
    """Sends pushes from both regions equally often. The repository has an outpost.
    Returns the responses with status 500."""
    rng = Random(f"{seed}/{ledger.repository}")
    async with GitSession(cluster.authorization, BRANCH_TIMEOUT_S) as session:
        # aiohttp may turn a cancel into a timeout.
        while not (until.is_set() or asyncio.current_task().cancelling()):
            node = rng.choice(rng.choice((cluster.at_home, cluster.far)))
            await ledger.extend(
                session, cluster.urls[node], f"refs/heads/b{rng.randrange(BRANCHES)}"
            )
            await asyncio.sleep(pace * rng.uniform(*BRANCH_PAUSE_S))
    return session.internal_errors


async def sweep(
    cluster: FaultyCluster,
    repositories: Repositories,
    seed: int,
    until: asyncio.Event,
    pace: float = 1.0,
) -> None:
    """Runs sweeps (K3). It omits the ``now`` option, because the final checks need every object
    that was ever reachable."""
    rng = Random(f"{seed}/sweep")
    while not until.is_set():
        await cluster.post(
            rng.choice(cluster.members),
            f"/repos/{rng.choice([*repositories.living, repositories.old]).name}/sweep",
            {},
        )
        await asyncio.sleep(pace * rng.uniform(*SWEEP_PAUSE_S))

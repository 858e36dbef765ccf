"""The rename workload: clients push and read while names move from one repository to another.

A *family* is two repositories that share three names, so renames keep reusing the former names of
both repositories. Each push either creates a new ref with a root commit, or deletes such a ref.
This makes errors visible. Creating the ref works in either repository, so a misrouted push is
acknowledged rather than rejected. Likewise, a duplicated push would create the ref again after its
deletion. ``checks/names.py`` checks the operations.
"""

import asyncio
import time
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any

from tests.longruns.nemesis import faults
from tests.longruns.nemesis.clients import Client, Recorder
from tests.longruns.nemesis.faulty_cluster import (
    PATIENCE_S,
    RENAMED_OWNERS,
    FaultyCluster,
    number_of,
)
from tests.longruns.nemesis.git_client import GitClient
from tests.longruns.nemesis.history import ZERO, Operation, Outcome, Update
from tests.longruns.nemesis.workload import PAUSE_S, REFUSED_PAUSE_S, blob_sizes
from tests.support.regions.commits import SHA256_SUFFIX, Commits, format_of

RENAMERS = 2
PUSHES_MAX = 600
"""A pair of repositories is retired after this many pushes, so that each repository's refs fit on
one page."""
UNKNOWN_RENAMES_MAX = 6
"""A pair of repositories is also retired after this many renames with unknown outcomes, as each
doubles the checker's work."""
CROWD_PAUSE_S = (1.0, 2.5)
CROWD_ROUNDS = 2
"""The number of refs that each client creates and deletes in a burst."""
CROWD_ROUNDS_MAX = 10
"""The limit on that number while a node kill is pending."""
GIT_PAUSE_S = (0.2, 0.8)


@dataclass
class Family:
    """The clients' view of a pair of repositories that swap names. ``held`` may be out of date."""

    ids: tuple[str, ...]
    spare: str
    """The name that is initially unused."""
    used: list[str] = field(init=False)
    """The names that certainly resolve to a repository.
    The target of the latest acknowledged rename is last."""
    held: dict[str, str] = field(init=False)
    """The current name of each ID."""
    pushes: int = 0
    unknown_renames: int = 0

    def __post_init__(self) -> None:
        self.used = list(self.ids)
        self.held = {each: each for each in self.ids}

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.ids, self.spare)

    @property
    def retired(self) -> bool:
        return self.pushes >= PUSHES_MAX or self.unknown_renames >= UNKNOWN_RENAMES_MAX

    def learn(self, rename: Operation) -> None:
        self.unknown_renames += rename.outcome is Outcome.UNKNOWN
        if rename.outcome is Outcome.COMMITTED:
            self.held[rename.renamed] = rename.to
            self.used = [*(name for name in self.used if name != rename.to), rename.to]


class Renames:
    """Runs the clients on one pair of repositories at a time."""

    def __init__(self, cluster: FaultyCluster, recorder: Recorder, seed: int) -> None:
        self.families: list[Family] = []
        self._cluster = cluster
        self._recorder = recorder
        self._rng = Random(f"{seed}/renames")
        self._commits = Commits(f"renames of {seed}", self._rng)
        self._sizes = blob_sizes(self._rng)
        self._numbers = count(1)
        self.kind = faults.Kind("kill-owner", "nodes", self._kill_owner)

    async def live(self, until: asyncio.Event, pace: float, git_clients: list[GitClient]) -> None:
        async with self._client("founder") as founder:
            while not until.is_set():
                family = await self._found(founder, until)
                if not family:
                    break
                self.families.append(family)
                async with asyncio.TaskGroup() as group:
                    for number in range(RENAMERS):
                        group.create_task(self._renamer(f"renamer-{number}", family, until, pace))
                    group.create_task(self._git_user(git_clients, family, until, pace))
                    group.create_task(self._crowds(family, until, pace))

    async def _found(self, client: Client, until: asyncio.Event) -> Family | None:
        """Creates a pair of repositories, each with a permanent ref.
        That ref shows which repository served a read."""
        owner, other_owner = RENAMED_OWNERS
        suffix = SHA256_SUFFIX * (len(self.families) % 2)
        ids: list[str] = []
        while len(ids) < 2 and not until.is_set():
            name = f"{owner}/r{next(self._numbers)}{suffix}"
            if await self._create(client, name, until):
                while not until.is_set():
                    if (await self._push(client, self._node(), name)).outcome is Outcome.COMMITTED:
                        break
                    await asyncio.sleep(REFUSED_PAUSE_S)
                ids.append(name)
        return (
            None
            if until.is_set()
            else Family(tuple(ids), f"{other_owner}/r{next(self._numbers)}{suffix}")
        )

    async def _create(self, client: Client, name: str, until: asyncio.Event) -> bool:
        """Does not retry after an unknown outcome: a delayed request could arrive after a rename
        and create a duplicate."""
        while not until.is_set():
            outcome = (await client.create(self._node(), name)).outcome
            if outcome is Outcome.COMMITTED:
                return True
            await asyncio.sleep(REFUSED_PAUSE_S)
            if outcome not in (Outcome.UNSENT, Outcome.ABORTED):
                break
        return False

    async def _renamer(
        self, client_name: str, family: Family, until: asyncio.Event, pace: float
    ) -> None:
        async with self._client(client_name) as client:
            while not (until.is_set() or family.retired):
                if self._rng.random() < 0.25:
                    await self._pass_names(client, family)
                else:
                    await self._use(client, self._node(), family, self._name(family))
                await asyncio.sleep(pace * self._rng.uniform(*PAUSE_S))

    async def _pass_names(self, client: Client, family: Family) -> None:
        """Performs one or two quick renames.
        Then uses the new name on every node, because any node may have missed them."""
        for _ in range(self._rng.choice((1, 2, 2))):
            free = [name for name in family.names if name not in family.held.values()]
            # The clients' view may be wrong.
            to = self._rng.choice(free if self._rng.random() < 0.85 else family.names)
            done = await client.rename(self._node(), self._rng.choice(family.used), to)
            family.learn(done)
            if done.outcome is not Outcome.COMMITTED:
                return
        await asyncio.gather(
            *(self._use(client, node, family, to) for node in self._cluster.members)
        )

    async def _use(self, client: Client, node: int, family: Family, name: str) -> None:
        if self._rng.random() < 0.4:
            await self._push_and_delete(client, node, family, name, delete=False)
        elif node in self._cluster.members:
            await client.read(node, name, raw=self._rng.random() < 0.5)

    async def _git_user(
        self, clients: list[GitClient], family: Family, until: asyncio.Event, pace: float
    ) -> None:
        while clients and not (until.is_set() or family.retired):
            family.pushes += 1
            await self._rng.choice(clients).push(self._node(), self._name(family), self._new_ref())
            await asyncio.sleep(pace * self._rng.uniform(*GIT_PAUSE_S))

    async def _crowds(self, family: Family, until: asyncio.Event, pace: float) -> None:
        due_at = 0.0
        while not (until.is_set() or family.retired):
            if time.monotonic() >= due_at:
                await self._crowd(family, self._name(family), CROWD_ROUNDS, asyncio.Event())
                due_at = time.monotonic() + pace * self._rng.uniform(*CROWD_PAUSE_S)
            await asyncio.sleep(0.2)

    async def _crowd(self, family: Family, name: str, rounds: int, enough: asyncio.Event) -> None:
        """Pushes to one repository through all nodes at once, so that nodes delegate pushes to the
        current coordinator."""

        async def push_through(node: int) -> None:
            async with self._client(f"crowd-{node}") as client:
                for _ in range(rounds):
                    if not enough.is_set():
                        await self._push_and_delete(client, node, family, name, delete=True)

        await asyncio.gather(*map(push_through, self._cluster.members))
        await self._cluster.count_delegated()

    async def _kill_owner(self, scene: faults.Scene) -> int:
        """Kills the coordinator of a burst of pushes while the pushes are in flight."""
        if not self.families or self.families[-1].pushes >= PUSHES_MAX:
            return 0
        family = self.families[-1]
        cluster = self._cluster
        enough = asyncio.Event()
        name = self._name(family)
        async with asyncio.TaskGroup() as group:
            crowd = group.create_task(self._crowd(family, name, CROWD_ROUNDS_MAX, enough))
            await scene.hold(0.3, 1.0)
            owner = await self._owner(name)
            await cluster.count_delegated()
            enough.set()
            if crowd.done() or owner not in cluster.members:
                return 0
            scene.victims.add(owner)
            await cluster.kill(owner)
        await cluster.start(owner)
        return 1

    async def _owner(self, name: str) -> int:
        """Returns the node whose ballot decided the repository's latest change, or 0 if that is
        unknown."""
        node = self._node()
        status, shown = await self._cluster.get(node, f"/repos/{name}/voters")
        if status == 200:
            status, shown = await self._cluster.get(
                node, f"/repos/{name}/history?since={shown['version'] - 1}"
            )
        ballots = (
            [each["certificate"]["ballot"] for each in shown["changes"] if each["certificate"]]
            if status == 200
            else []
        )
        return number_of(ballots[-1].split(".")[1]) if ballots else 0

    async def _push_and_delete(
        self, client: Client, node: int, family: Family, name: str, *, delete: bool
    ) -> None:
        if node not in self._cluster.members:
            return
        family.pushes += 1
        pushed = await self._push(client, node, name)
        if delete and pushed.may_have_effect:
            family.pushes += 1
            (update,) = pushed.updates
            through = (
                node
                if pushed.outcome is Outcome.COMMITTED and node in self._cluster.members
                else self._node()
            )
            await client.push(through, name, (Update(update.ref, update.new, ZERO),), b"")

    async def _push(self, client: Client, node: int, name: str) -> Operation:
        (commit,) = self._commits.on([ZERO], next(self._sizes), format_of(name))
        return await client.push(
            node, name, (Update(self._new_ref(), ZERO, commit.oid),), commit.pack
        )

    def _client(self, name: str) -> Client:
        return Client(name, self._cluster.urls, self._recorder)

    def _new_ref(self) -> str:
        return f"refs/heads/p{next(self._numbers)}"

    def _node(self) -> int:
        return self._rng.choice(self._cluster.members)

    def _name(self, family: Family) -> str:
        """Picks a current or former name, preferring the most recently assigned one."""
        return self._rng.choice([*family.used, family.used[-1]])

    # ------------------------------------------------------------ after the faults

    async def settle(self) -> tuple[dict[str, str], list[str]]:
        """Returns each repository's final name, keyed by ID. Also returns any disagreements between
        the nodes about names."""
        final: dict[str, str] = {}
        problems = []
        give_up_at = time.monotonic() + PATIENCE_S
        async with self._client("last") as client:
            for family in self.families:
                while True:
                    problem = await self._unsettled(client, family)
                    if not problem or time.monotonic() >= give_up_at:
                        break
                    await asyncio.sleep(1.0)
                problems += [problem] if problem else []
                final |= family.held
                for name in family.used:
                    await asyncio.gather(
                        *(client.read(node, name) for node in self._cluster.members)
                    )
        return final, problems

    async def _unsettled(self, client: Client, family: Family) -> str:
        """Checks that all nodes agree on every name. Then renames each repository to its current
        name, which flushes any pending label change. Otherwise that change could be written while
        the histories are being compared."""
        members = self._cluster.members
        views = await asyncio.gather(*(self._view(node, family) for node in members))
        held = dict(each for each in views[0].values() if isinstance(each, tuple))
        complete = held.keys() == set(family.ids) and all(
            views[0].get(name) == (id_, name) for id_, name in held.items()
        )
        known = all(
            isinstance(answer, tuple) or (answer == 404 and name not in family.used)
            for name, answer in views[0].items()
        )
        if not (complete and known) or any(view != views[0] for view in views):
            return (
                "the nodes do not resolve the names alike: "
                f"{dict(zip(members, views, strict=True))}"
            )
        for id_, name in held.items():
            done = await client.rename(self._node(), name, name)
            family.learn(done)
            if done.renamed != id_:
                return f"the last rename of {id_} cannot be finished: {done} {done.reason}"
        return ""

    async def _view(self, node: int, family: Family) -> dict[str, tuple[str, str] | int]:
        """Looks up each name on this node.
        The result is (repository ID, current name), or the HTTP status after a failure."""
        answers: dict[str, tuple[int, Any]] = {
            name: await self._cluster.get(node, f"/repos/{name}/voters") for name in family.names
        }
        return {
            name: (body["id"], body["repo_id"]) if status == 200 else status
            for name, (status, body) in answers.items()
        }

"""Faults in which git repeats a push while one node is isolated, and another user undoes that push.

Each push moves, creates or deletes branches of its own. One copy of its POST commits on the
majority's side. Another user then rolls the branches back, deletes them, or creates them again.
That restores the push's old values, so they do not stop the other copy, which waits at the isolated
node. ``checks/reports.py`` finds a push that was written twice.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial

from tests.longruns.nemesis.balancer import Balancer, Drop
from tests.longruns.nemesis.faults import Kind, Scene
from tests.longruns.nemesis.history import ZERO
from tests.longruns.nemesis.proxy import BROKER, Link, Way
from tests.longruns.nemesis.team import Team

REPEAT_ISOLATED = "repeat-isolated"
REPEAT_OVERTAKES = "repeat-overtakes"
REPEAT_FAULTS = (REPEAT_ISOLATED, REPEAT_OVERTAKES)
PUSHES = 3
"""How many pushes one fault repeats, one after the other."""
WAITING_S = (0.1, 1.5)
"""How long the node stays isolated after the push has been undone."""
SETTLING_S = 1.0
"""The time that a waiting copy gets to take effect, once its node is connected again."""


class DirectedBalancer(Balancer):
    """Loses the answer to a push at a chosen moment, and sends the repeat to a chosen node."""

    repeat_node = 0
    before_post: Callable[[], None] | None = None
    before_drop: Callable[[], Awaitable[None]] | None = None

    def choose_node(self) -> int:
        return self.repeat_node if self.repeat_node in self.urls else super().choose_node()

    def note_post(self) -> None:
        if self.before_post:
            self.before_post()

    async def withhold(self) -> None:
        if self.before_drop:
            await self.before_drop()

    def abandons_node(self) -> bool:
        return False


@dataclass(frozen=True)
class Attempt:
    """One push, and the nodes that get its copies."""

    isolated: int
    connected: int
    links: list[Link]
    """The links of the isolated node."""
    old: Mapping[str, str]
    new: Mapping[str, str]

    def isolate(self) -> None:
        for link in self.links:
            link.cut(*Way)

    def mend(self) -> None:
        for link in self.links:
            link.mend()


class Repeats:
    """A user with a token of its own, whose pushes the team's maintainer undoes."""

    def __init__(self, team: Team, urls: Mapping[int, str], seed: int) -> None:
        self._team = team
        self._balancer = DirectedBalancer(urls, seed)
        self._pushes = 0
        self.user = team.new_user("repeater", self._balancer)

    @property
    def kinds(self) -> list[Kind]:
        return [
            Kind(REPEAT_ISOLATED, "wires", partial(self._run, self._isolate_repeat), times=4),
            Kind(REPEAT_OVERTAKES, "wires", partial(self._run, self._isolate_first_copy)),
        ]

    async def _run(self, repeat: Callable[[Scene, Attempt], Awaitable[bool]], scene: Scene) -> int:
        """Returns how many pushes were undone while a copy was bound for the isolated node."""
        number = scene.node()
        undone = 0
        for _ in range(PUSHES):
            attempt = self._plan(scene, number)
            if not await self._prepare(attempt):
                break
            try:
                undone += await repeat(scene, attempt)
            finally:
                attempt.mend()
            await asyncio.sleep(SETTLING_S)
            for ref in attempt.new:
                await self._team.list_ref(self._team.maintainer, attempt.connected, ref)
        return undone

    def _plan(self, scene: Scene, isolated: int) -> Attempt:
        cluster = scene.cluster
        rng = scene.rng
        self._pushes += 1
        first, second = rng.sample(self._team.commits, 2)
        updates = {"moved": (first, second), "created": (ZERO, second), "deleted": (first, ZERO)}
        old = {}
        new = {}
        for name in rng.sample(list(updates), rng.choice((1, 1, 2, 3))):
            ref = f"refs/heads/{name}-{self._pushes}"
            old[ref], new[ref] = updates[name]

        connected = rng.choice([each for each in cluster.at_home if each != isolated])
        links = cluster.network.between(f"node-{isolated}", *cluster.network.nodes, BROKER)
        return Attempt(isolated, connected, links, old, new)

    async def _prepare(self, attempt: Attempt) -> bool:
        """Gives the branches their old values, on the node that will be isolated too."""
        team = self._team
        existing = {ref: value for ref, value in attempt.old.items() if value != ZERO}
        if existing and not await team.push(team.maintainer, attempt.connected, existing):
            return False
        return await team.list_ref(team.maintainer, attempt.isolated, next(iter(attempt.old)))

    async def _isolate_repeat(self, scene: Scene, attempt: Attempt) -> bool:
        """The first copy commits, and is undone. The repeat then goes to the isolated node."""
        answered = asyncio.Event()
        released = asyncio.Event()

        async def withhold() -> None:
            answered.set()
            await released.wait()

        self._direct(Drop.ANSWER, attempt.isolated, attempt.isolate, withhold)
        async with asyncio.TaskGroup() as tasks:
            push = tasks.create_task(self._team.push(self.user, attempt.connected, attempt.new))
            push.add_done_callback(lambda _: answered.set())
            await answered.wait()
            is_committed = any("ok refs/" in post.answer for post in self.user.posts)
            is_undone = is_committed and await self._undo(attempt)
            released.set()
            await self._reconnect(scene, attempt)
        return is_undone and self._nodes_posted_to() == [attempt.connected, attempt.isolated]

    async def _isolate_first_copy(self, scene: Scene, attempt: Attempt) -> bool:
        """The first copy waits at the isolated node. The repeat commits, git ends, and the push is
        undone."""
        self._direct(Drop.IN_FLIGHT, attempt.connected, attempt.isolate)
        is_committed = await self._team.push(self.user, attempt.isolated, attempt.new)
        is_undone = is_committed and await self._undo(attempt)
        is_waiting = is_undone and not self.user.posts[0].answer
        await self._reconnect(scene, attempt)
        return is_waiting and self._nodes_posted_to() == [attempt.isolated, attempt.connected]

    def _direct(
        self,
        drop: Drop,
        repeat_node: int,
        before_post: Callable[[], None],
        before_drop: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._balancer.drop = drop
        self._balancer.repeat_node = repeat_node
        self._balancer.before_post = before_post
        self._balancer.before_drop = before_drop

    async def _undo(self, attempt: Attempt) -> bool:
        return await self._team.push(self._team.maintainer, attempt.connected, attempt.old)

    async def _reconnect(self, scene: Scene, attempt: Attempt) -> None:
        """Ends the isolation. Half of the time, the messages that were held back are lost."""
        await scene.hold(*WAITING_S)
        if scene.rng.random() < 0.5:
            for link in attempt.links:
                link.reset()
        attempt.mend()

    def _nodes_posted_to(self) -> list[int]:
        return [post.node for post in self.user.posts]

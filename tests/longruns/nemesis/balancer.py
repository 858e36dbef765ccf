"""A load balancer between stock git and the nodes, which loses the answers to pushes.

Git sends a push as a POST on the connection that listed the refs. If a reused connection breaks
before the first byte of the answer, curl sends the POST again on a new connection, and git never
learns of it. The balancer gives that connection to a random node. It also records every POST, so
that a run can show which nodes saw a push, and what each of them answered.
"""

import asyncio
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from enum import Enum
from functools import partial
from random import Random

from tests.longruns.nemesis.faults import Kind, Scene
from tests.longruns.nemesis.faulty_cluster import port_of
from tests.longruns.nemesis.history import Post
from tests.longruns.nemesis.proxy import Link

PUSH_WAIT_S = 20.0
"""How long a fault waits for its first push."""
WITHHELD_S = (0.0, 0.0, 0.2, 1.0)
"""How long an answer is withheld before it is dropped.
Meanwhile, other clients may move the ref or rename the repository."""
IN_FLIGHT_S = (0.0, 0.002, 0.01, 0.05)
"""How long a node may work on a push before the client's connection breaks."""

_PUSH = re.compile(
    rb"POST \S+/git-receive-pack .*?\r\n\r\n.*?[0-9a-f]{44,68} [0-9a-f]{40,64} refs/", re.DOTALL
)
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\ntransfer-encoding: *chunked", re.IGNORECASE)
_TOLD = re.compile(
    rb"(?<=^HTTP/1\.1 )\d+|(?:ok|ng) refs/[^\n]*|gitquorum: [^\n]*|outcome unknown[^\n]*"
)


class Drop(Enum):
    """The ways to lose an answer. The values are the names of the faults."""

    ANSWER = "drop-answer"
    """The connection breaks after the node has answered. Curl repeats the POST."""
    IN_FLIGHT = "drop-in-flight"
    """The connection breaks while the node works on the push, so the repeat races with it."""
    AND_REFUSE = "drop-and-refuse"
    """Like ``ANSWER``, but the repeat cannot connect."""
    PART = "drop-part"
    """Only the beginning of the answer arrives, so curl does not repeat the POST."""


class Balancer:
    """The state that all clients' ports share: the nodes and the current fault."""

    def __init__(self, urls: Mapping[int, str], seed: int) -> None:
        self.urls = urls
        self.rng = Random(f"{seed}/balancer")
        self.drop: Drop | None = None
        """What happens to the first POST of each push."""
        self._struck: list[list[Post]] = []
        """The POSTs of each push that has lost an answer during the current fault."""
        self._dropped = asyncio.Event()

    @property
    def kinds(self) -> list[Kind]:
        """The drops after which git reports no outcome are rarer, because unknown outcomes show
        less."""
        times = {Drop.ANSWER: 4, Drop.IN_FLIGHT: 4}
        return [
            Kind(
                drop.value,
                "clients",
                partial(self._lose_answers, drop),
                times=times.get(drop, 1),
                silences=False,
            )
            for drop in Drop
        ]

    async def _lose_answers(self, drop: Drop, scene: Scene) -> int:
        """Loses answers for a few seconds.
        A drop that curl can repeat counts only if the repeat has reached another node."""
        self._struck.clear()
        self._dropped.clear()
        self.drop = drop
        try:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._dropped.wait(), PUSH_WAIT_S)
            await scene.hold(max(WITHHELD_S) + 0.5, 5.0)
        finally:
            self.drop = None
        struck = [posts for posts in self._struck if posts[0].dropped == drop.value]
        if drop in (Drop.ANSWER, Drop.IN_FLIGHT):
            return sum(posts[-1].node != posts[0].node for posts in struck)
        return len(struck)

    def choose_node(self) -> int:
        """Chooses the node for a connection that git opens after its first one."""
        return self.rng.choice(tuple(self.urls))

    def note_post(self) -> None:
        """Is called just before the first POST of a push is passed on."""

    async def withhold(self) -> None:
        """Waits between a node's answer and its loss."""
        await asyncio.sleep(self.rng.choice(WITHHELD_S))

    def abandons_node(self) -> bool:
        """Some balancers close both connections, and others let the node finish."""
        return self.rng.random() < 0.5

    def note_drop(self, posts: list[Post], drop: Drop) -> None:
        posts[0] = replace(posts[0], dropped=drop.value)
        self._struck.append(posts)
        self._dropped.set()


class Frontend(Link):
    """The balancer's port for one client, which runs one git command at a time.
    It stores and forwards whole HTTP messages."""

    def __init__(self, client: str, balancer: Balancer) -> None:
        super().__init__(client, "balancer", self._choose)
        self.balancer = balancer
        self.posts: list[Post] = []
        """The POSTs of the current command."""
        self._node = 0
        self._next: int | None = None

    async def url(self, node: int) -> str:
        """Returns the URL for the next git command, whose first connection goes to ``node``."""
        await self.listen()
        self._next = node
        self.posts = []
        return f"http://127.0.0.1:{self.port}"

    def _choose(self) -> int:
        urls = self.balancer.urls
        self._node = self._next if self._next in urls else self.balancer.choose_node()
        self._next = None
        return port_of(urls[self._node])

    async def _both(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        back: asyncio.StreamReader,
        other: asyncio.StreamWriter,
    ) -> None:
        node = self._node
        posts = self.posts
        with suppress(asyncio.IncompleteReadError):
            while not writer.is_closing():
                request = await _message(reader)
                is_push = _PUSH.match(request)
                if is_push and not posts:
                    self.balancer.note_post()
                other.write(request)
                if is_push:
                    await self._answer_push(posts, node, back, writer)
                else:
                    writer.write(await _message(back))

    async def _answer_push(
        self, posts: list[Post], node: int, back: asyncio.StreamReader, client: asyncio.StreamWriter
    ) -> None:
        rng = self.balancer.rng
        at = len(posts)
        drop = None if posts else self.balancer.drop
        posts.append(Post(node))
        if drop is Drop.IN_FLIGHT:
            await asyncio.sleep(rng.choice(IN_FLIGHT_S))
            self.balancer.note_drop(posts, drop)
            client.close()
            if self.balancer.abandons_node():
                return
        answer = await _message(back)
        posts[at] = replace(
            posts[at], answer=b"; ".join(_TOLD.findall(answer)).decode(errors="replace")[:300]
        )
        if drop is None:
            client.write(answer)
        elif drop is not Drop.IN_FLIGHT:
            await self.balancer.withhold()
            self.balancer.note_drop(posts, drop)
            if drop is Drop.PART:
                client.write(answer[: rng.randrange(1, len(answer))])
            if drop is Drop.AND_REFUSE:
                await self.refuse()
            client.close()


async def _message(reader: asyncio.StreamReader) -> bytes:
    """Reads one HTTP request or response, with its framing."""
    head = await reader.readuntil(b"\r\n\r\n")
    parts = [head]
    if length := _LENGTH.search(head):
        parts.append(await reader.readexactly(int(length[1])))
    elif _CHUNKED.search(head):
        size = None
        while size != 0:
            line = await reader.readuntil(b"\r\n")
            size = int(line, 16)
            parts += line, await reader.readexactly(size + 2)
    return b"".join(parts)

"""A search sees every acknowledged push, or names the repositories that it has not covered."""

import asyncio
import os
import random
import shutil
from collections import Counter
from functools import partial

import pytest

from node.protocol.messages import Commit
from node.service.cluster.nodes import NodeUpdate
from node.service.search import scope
from node.service.search.service import SearchRequest
from node.service.workers.index.database import FOLDER
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.moves import node_ids
from tests.support.in_process.outposts import WEB, world
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.searched import searched

SEEDS = int(os.environ.get("GITQUORUM_TEST_FEED_SEEDS", "2"))
WORDS = ["alpha(", "Beta->x", "gamma_ray", "δέλτα", "eps"]
PATHS = ["a", "b", "d/a", "d/e/a", "d", "d/e"]


@pytest.mark.long
async def test_a_node_that_has_missed_a_push_hides_neither_it_nor_what_it_removed(tmp_path):
    async with searched(tmp_path, (A, B, C)) as here:
        await here.create("ada/app", {"a": "old text"})
        assert await here.search("old") == ([("ada/app", "a", 1)], {})
        await here.indexed()

        def searches_only(sender, to, message):
            kind = type(message)
            is_search = kind.__module__.endswith("search_queries")
            is_about_app = getattr(message, "repository", "") == "ada/app"
            lags = C in (sender, to) and is_about_app and not is_search
            return None if lags or (to == B and kind is Commit) else LATENCY_S

        here.cluster.network.rule = searches_only
        await here.commit("ada/app", {"a": "new text"})
        here.through = C
        assert await here.search("new") == ([("ada/app", "a", 1)], {})
        assert await here.search("old") == ([], {})
        assert here.cluster[C].runtime.replication.replicas.peek("ada/app").applied < 3

        # Only B, which may not know the decision, can now tell that there was a push.
        await here.stop(A)
        lines, uncovered = await here.search("new")
        assert lines == [("ada/app", "a", 1)] or "ada/app" in uncovered

        await here.stop(B)
        assert (await here.search("new"))[1] == {"ada/app": "unavailable"}


@pytest.mark.long
async def test_a_repository_is_named_while_its_outpost_has_a_push_that_is_not_home(tmp_path):
    async with world(tmp_path, search_index=True) as w:
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        home = w.cluster[A].service
        find = partial(home.search.find, OPERATOR, SearchRequest("needle"))
        with w.paused():
            await bob.commit("a", "needle")
            await bob.push()
            await w.wait_for(lambda: home.outposts.of(WEB)[0].report.unsent)
            assert (await find())["uncovered"] == [{"repository": WEB, "reason": "indexing"}]

        await w.equal()
        await w.wait_for(lambda: not home.outposts.of(WEB)[0].report.unsent)
        found = await find()
        assert [each["path"] for each in found["files"]] == ["a"]
        assert found["uncovered"] == []


class Story:
    """Random events on four nodes, of which at most one is down."""

    def __init__(self, here, seed):
        self.here = here
        self.random = random.Random(seed)
        self.down = None
        self.drained = None
        self.names = (f"ada/r{number}" for number in range(1000))

    def repository(self):
        return self.random.choice(sorted(self.here.clones))

    def files(self):
        def text():
            return "".join(f"{word}\n" for word in self.random.sample(WORDS, 2))

        paths = self.random.sample(PATHS, 2)
        return {path: text() if self.random.random() < 0.8 else None for path in paths}

    def running(self):
        return [node for node in self.here.cluster.nodes if node != self.down]

    async def create(self):
        await self.here.create(next(self.names), self.files())

    async def push(self):
        await self.here.commit(self.repository(), self.files())

    async def force_push(self):
        files = {**self.files(), "root": str(self.random.random())}
        await self.here.commit(self.repository(), files, is_root=True)

    async def fork(self):
        await self.here.fork(self.repository(), next(self.names))

    async def rename(self):
        await self.here.rename(self.repository(), next(self.names))

    async def delete(self):
        await self.create()
        await self.here.delete(self.repository(), permanent=self.random.random() < 0.5)

    async def move(self):
        await self.revive()
        node = self.drained or self.random.choice(self.running())
        update = NodeUpdate(draining=self.drained is None)
        await self.here.client.service.nodes.update("operator", node, update)
        self.drained = None if self.drained else node
        # Searches run while the repositories move. Pushes would have to follow them.
        while not (await self.here.client.service.nodes.survey()).settled:
            await self.check()

    async def kill(self):
        await self.revive()
        self.down = self.random.choice(self.running())
        await self.here.kill(self.down)

    async def revive(self):
        if self.down:
            await self.here.start(self.down)
        self.down = None

    async def delete_index(self):
        node = self.random.choice(self.running())
        shutil.rmtree(self.here.cluster.disks / node / FOLDER, ignore_errors=True)

    async def check(self):
        """Returns whether the search has covered everything."""
        self.here.through = self.random.choice(self.running())
        word = self.random.choice(WORDS)[self.random.randrange(2) :]
        lines, uncovered = await self.here.search(f'"{word}"', limit=self.random.choice([2, 100]))

        def covered(found):
            return [line for line in found if line[0] not in uncovered]

        assert covered(lines) == covered(self.here.grep("-F", "-e", word))
        return not uncovered


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_searches_equal_git_grep_through_pushes_renames_moves_and_killed_nodes(
    tmp_path, monkeypatch, seed
):
    if seed % 2:
        monkeypatch.setattr(scope, "LISTED_MAX", 2)
    async with searched(tmp_path, node_ids(4), replicas=3) as here:
        story = Story(here, seed)
        rare = ["fork", "rename", "delete", "move", "kill", "revive", "delete_index"]
        events = [*["push"] * 10, *["force_push"] * 3, *rare * 2]
        story.random.shuffle(events)
        complete = Counter()
        for event in ["create"] * 3 + events:
            await getattr(story, event)()
            complete[await story.check()] += 1

        await story.revive()
        async with asyncio.timeout(60):
            while not await story.check():
                await here.indexed()
        assert complete[True] > complete[False]
        assert any(
            row.voters.number for row in await here.cluster[A].journal.held("", 100) if row.voters
        )

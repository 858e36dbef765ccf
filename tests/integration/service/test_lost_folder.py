"""A request that meets a repository without its folder gets the repair, and never a 404."""

import shutil
from contextlib import asynccontextmanager

from node.cluster.repair import read_repair
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.pulls import team

NAME = RepositoryName.parse(WEB)


@asynccontextmanager
async def without_folder(folder):
    async with team(folder, (A, B, C)) as them:
        node = them.site.cluster[A]
        await (await node.replica(NAME)).write_out()
        shutil.rmtree(node.store.path(WEB))
        yield node


async def test_the_size_is_that_of_the_repaired_folder(tmp_path):
    async with without_folder(tmp_path) as node:
        assert await node.service.inspector.size_bytes(NAME) > 0


async def test_a_fork_is_made_from_the_repaired_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(read_repair, "LATELY_S", 0.0)
    monkeypatch.setattr(read_repair, "FILES_PER_S", float("inf"))
    async with without_folder(tmp_path) as node:
        fork = RepositoryName.parse("ada/fork")
        forked = await node.service.forks.fork(NAME, fork, by=OPERATOR, key=None)
        assert forked.outcome.kind is OutcomeKind.COMMITTED, forked.outcome

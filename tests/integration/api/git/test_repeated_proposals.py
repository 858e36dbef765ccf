"""A second copy of git's push to a proposal writes nothing, however late it arrives (D2, D3)."""

import asyncio

import pytest

from node.protocol.model.names import IMPORTED_REFS_OPTION, RESTORED_REFS_OPTION
from node.service.write.command import PUSH_KEY_PREFIX
from tests.support.github import WEB
from tests.support.in_process.runtime import A, B, C
from tests.support.merge_queue import Queue
from tests.support.proposers import Proposer
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REF = "refs/for/main/fix"
COMMITTED = "an identical push was committed"


class Git(Proposer):
    """``push`` sends only the POST, as a repeat does."""

    async def deliberately(self, commit, *options):
        await self.t.rita("GET", f"/{WEB}.git/info/refs?service=git-receive-pack")
        assert await self.push(REF, *options, commit=commit) == ""

    async def heads(self):
        return [each["head"]["sha"] for each in await self.t.bob.get("pulls")]

    async def version(self):
        return (await Queue(self.t).register()).position.version


@pytest.fixture
async def git(tmp_path):
    async with team(tmp_path) as t:
        t.rita.headers["User-Agent"] = "git/2.50.0"
        yield Git(t)


async def test_a_late_copy_undoes_no_later_push(git):
    first, second, third = (git.commit(content=each, onto=git.main) for each in "123")
    await git.deliberately(first)
    await git.deliberately(second, "force-push")
    await git.deliberately(third, "force-push")
    assert COMMITTED in await git.push(REF, "force-push", commit=second)
    assert await git.heads() == [third]

    await git.deliberately(second, "force-push")
    assert await git.heads() == [second]

    # This push finds nothing to change.
    await git.deliberately(second, "force-push=true")
    await git.deliberately(third, "force-push")
    assert COMMITTED in await git.push(REF, "force-push=true", commit=second)
    assert await git.heads() == [third]


@pytest.mark.parametrize("end", ["closed", "squashed"])
async def test_a_late_copy_opens_no_second_proposal(git, end):
    commit = git.commit()
    await git.deliberately(commit)
    if end == "closed":
        await git.t.bob("PATCH", "pulls/1", {"state": "closed"})
    else:
        await git.t.land(1, "squash")
    assert COMMITTED in await git.push()
    assert await git.heads() == []

    await git.deliberately(commit)
    assert await git.heads() == [commit]


async def test_copies_succeed_with_one_write_while_the_proposal_has_their_commit(git):
    commit = git.commit()
    before = await git.version()
    await asyncio.gather(git.deliberately(commit), git.deliberately(commit))
    assert await git.version() == before + 1

    await git.t.review(1)
    before = await git.version()
    assert await git.push() == ""
    assert await git.version() == before


async def test_copies_on_several_nodes_are_written_once(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        git = Git(t)
        nodes = [t.at(node, "rita") for node in (A, B, C)]
        for each in (t.rita, *nodes):
            each.headers["User-Agent"] = "git/2.50.0"
        first, second = (git.commit(content=each, onto=git.main) for each in "12")

        def copies():
            pushes = (git.push(REF, "force-push", by=each, commit=first) for each in nodes)
            return asyncio.gather(*pushes)

        before = await git.version()
        assert await copies() == [""] * 3
        assert await git.version() == before + 1
        await git.deliberately(second, "force-push")
        assert all(COMMITTED in each for each in await copies())
        assert await git.heads() == [second]


async def test_no_option_lets_a_proposal_pass_for_a_restore_or_an_import(git):
    journal = git.t.site.cluster[A].journal
    for option in (RESTORED_REFS_OPTION, IMPORTED_REFS_OPTION):
        before = await git.version()
        await git.deliberately(git.commit(content=option.decode()), option.decode())
        (entry,) = await journal.history(WEB, before, 1)
        assert entry.change.requests[0].key.startswith(PUSH_KEY_PREFIX)

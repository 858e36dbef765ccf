"""A pull request keeps its commits, until an admin removes them with a leaked secret."""

import asyncio
import json
import os
from contextlib import contextmanager

import pytest

from node.cluster.housekeeping import garbage_collection
from node.protocol.model.names import RepositoryName
from node.service.pulls.store import PullStore
from tests.support.github import WEB
from tests.support.in_process import insides
from tests.support.in_process.garbage import SOON, held_up, short_delays  # noqa: F401
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.proposers import Proposer
from tests.support.pulls import team

pytestmark = pytest.mark.slow
NAME = RepositoryName.parse(WEB)
DAY_MS = 86_400_000


@contextmanager
def as_in_old_releases(monkeypatch, *, is_old=True):
    """Writes records that keep no commits, as releases before 0.10.0 did."""
    with monkeypatch.context() as earlier:
        if is_old:
            earlier.setattr(PullStore, "kept", lambda *_: set())
            earlier.setattr(PullStore, "_stamped", lambda _store, _register, pull: pull)
        yield


async def abandon(t):
    """Leaves four pull requests whose commits no branch has. Returns their heads."""
    heads = []
    for name in ("squashed", "rebased", "closed", "open"):
        await t.propose(name)
        heads.append(await t.write(name, name, f"{os.urandom(2000).hex()}\n"))
    await t.land(1, "squash")
    await t.land(2, "rebase")
    await t.bob("PATCH", "pulls/3", {"state": "closed"})
    for name in ("squashed", "rebased", "closed", "open"):
        await t.bob("DELETE", f"git/refs/heads/{name}")
    return heads


async def garbage(t):
    """Returns a commit that nothing keeps."""
    await t.branch("garbage")
    commit = await t.write("garbage", "garbage", f"{os.urandom(20_000).hex()}\n")
    await t.bob("DELETE", "git/refs/heads/garbage")
    return commit


async def commits_in(here):
    replica = await here.cluster[A].replica(NAME)
    await replica.write_out()
    async with asyncio.timeout(60):
        while not await replica.is_collected():  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    listing = ("cat-file", "--batch-all-objects", "--batch-check=%(objectname)")
    return set(git(*listing, cwd=here.cluster[A].store.path(WEB)).decode().split())


async def times_of_update(t):
    return [pull["updated_at"] for pull in await t.bob.get("pulls?state=all")]


async def check_readable(t, heads):
    assert set(heads) <= await commits_in(t.site)
    for number, head in enumerate(heads, 1):
        assert (await t.bob.get(f"pulls/{number}"))["head"]["sha"] == head
        assert (await t.bob.get(f"commits/refs/pull/{number}/head"))["sha"] == head
        assert len(await t.bob.get(f"pulls/{number}/files")) == 1


@pytest.mark.long
@pytest.mark.parametrize("is_old", [False, True])
async def test_pull_requests_keep_their_commits_in_a_sweep(tmp_path, capsys, monkeypatch, is_old):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        with as_in_old_releases(monkeypatch, is_old=is_old):
            heads = await abandon(t)
        unkept = await garbage(t)
        before = await times_of_update(t)

        await shell.run(f"repo sweep {WEB} --now --yes")
        assert unkept not in await commits_in(t.site)
        await check_readable(t, heads)
        assert await times_of_update(t) == before


@pytest.mark.long
async def test_an_automatic_collection_waits_until_old_records_keep_their_commits(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(garbage_collection, "FREED_BYTES_MIN", 10_000)
    async with team(tmp_path, **SOON) as t:
        node = t.site.cluster[A]
        replica = await node.replica(NAME)
        collector = insides.garbage_collector(node.runtime)

        async def consider():
            wall_ms = node.clock.wall_ms
            await replica.write_out()
            with monkeypatch.context() as later:
                later.setattr(node.clock, "wall_ms", lambda: wall_ms() + 15 * DAY_MS)
                await collector.consider(replica.register)

        with as_in_old_releases(monkeypatch):
            heads = await abandon(t)
            unkept = await garbage(t)
        await consider()
        await consider()
        assert replica.register.marked
        assert unkept not in await commits_in(t.site)
        assert set(heads) <= await commits_in(t.site)


@pytest.mark.long
@pytest.mark.parametrize("is_old", [False, True])
async def test_a_restore_brings_the_commits_back(tmp_path, capsys, monkeypatch, is_old):
    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        with as_in_old_releases(monkeypatch, is_old=is_old):
            heads = await abandon(t)
            await shell.run(f"backup {saved}")

    async with site(tmp_path / "new", **SOON) as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        restored = type(t)(here, t.tokens)
        refs = (await shell.rest("GET", f"/repos/{WEB}/refs")).body["refs"]
        assert [ref["name"] for ref in refs] == ["refs/heads/main"]
        await shell.run(f"repo sweep {WEB} --now --yes")
        await check_readable(restored, heads)


@pytest.mark.long
async def test_a_restore_in_pieces_brings_the_commits_back(tmp_path, capsys):
    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        for number in range(4):
            await t.branch(f"large-{number}")
            await t.write(f"large-{number}", "large", f"{os.urandom(40_000).hex()}\n")
            await t.open(f"large-{number}")
        heads = [await t.tip(f"large-{number}") for number in range(4)]
        for number in range(4):
            await t.bob("DELETE", f"git/refs/heads/large-{number}")
        await shell.run(f"backup {saved}")

    async with (
        site(tmp_path / "new", pack_bytes_max=100_000) as here,
        terminal(here, capsys) as shell,
    ):
        assert "in pieces" in (await shell.run(f"restore {saved} --trust-names")).err
        await check_readable(type(t)(here, t.tokens), heads)


async def test_a_reviewed_head_outlasts_a_force_push_until_a_secret_is_removed(tmp_path, capsys):
    async with (
        team(tmp_path, sweep_days=1e-9, **SOON) as t,
        terminal(t.site, capsys) as shell,
    ):
        await t.propose("topic")
        clean = await t.tip("topic")
        reviewed = await t.write("topic", "key", "secret\n")
        await t.review(1, "REQUEST_CHANGES")
        await t.bob("PATCH", "git/refs/heads/topic", {"sha": clean, "force": True})
        unkept = await garbage(t)

        await shell.run(f"repo sweep {WEB}")
        found = await commits_in(t.site)
        assert unkept not in found
        assert reviewed in found

        await shell.run(f"repo sweep {WEB} --now --yes")
        assert reviewed not in await commits_in(t.site)
        assert len(await t.bob.get("pulls/1/files")) == 1


async def test_an_admin_removes_a_secret_from_the_pull_requests_that_have_it(tmp_path, capsys):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        heads = await abandon(t)
        await t.propose("leak")
        secret = await t.write("leak", "key", "secret\n")
        head = await t.write("leak", "key", "removed\n")
        await t.bob("PATCH", "pulls/5", {"state": "closed"})
        sweep = f"repo sweep {WEB} --commit {secret[:10]}"

        refused = await shell.run(f"{sweep} --yes", code=2)
        assert "is still in the history of refs/heads/leak" in refused.err
        await t.bob("DELETE", "git/refs/heads/leak")
        assert "--commit" in (await shell.run(f"repo sweep {WEB} --now --yes")).out
        assert secret in await commits_in(t.site)

        preview = json.loads((await shell.run(f"{sweep} --dry-run --json")).out)
        assert preview["pull_requests"] == [5]
        assert secret in await commits_in(t.site)
        await shell.run(f"{sweep} --yes")
        await t.rita("POST", "issues/5/comments", {"body": "It is gone."}, 201)
        assert not {secret, head} & await commits_in(t.site)
        await check_readable(t, heads)
        assert "names no commit here" in (await shell.run(f"{sweep} --yes", code=2)).err
        assert "7 digits" in (await shell.run(f"repo sweep {WEB} --commit main", code=2)).err


async def test_an_export_after_a_sweep_warns_only_of_pull_requests_that_exist(tmp_path, capsys):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:

        async def warns(folder):
            printed = await shell.run(f"repo export --id {WEB} {tmp_path / folder}")
            return "leaves out pull requests" in printed.err

        await t.branch("leak")
        secret = await t.write("leak", "key", "secret\n")
        await t.bob("DELETE", "git/refs/heads/leak")
        await shell.run(f"repo sweep {WEB} --commit {secret} --yes")
        assert not await warns("none.git")
        await t.propose("topic")
        assert await warns("open.git")
        await t.land(1)
        assert await warns("merged.git")


@pytest.mark.long
@pytest.mark.parametrize(("method", "named"), [("squash", "landed"), ("rebase", "head")])
async def test_a_secret_goes_with_the_copy_that_a_merge_has_made(tmp_path, capsys, method, named):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        await t.propose("leak")
        head = await t.write("leak", "key", "secret\n")
        await t.propose("clean")
        clean = await t.tip("clean")
        await t.propose("earlier")
        base = await t.land(3)
        landed = await t.land(1, method)
        await t.land(2, "squash")
        for branch in ("leak", "clean"):
            await t.bob("DELETE", f"git/refs/heads/{branch}")
        await t.site.edit({WEB: {"protect": None}})
        await t.ada("PATCH", "git/refs/heads/main", {"sha": base, "force": True})

        await shell.run(f"repo sweep {WEB} --commit {head if named == 'head' else landed} --yes")
        found = await commits_in(t.site)
        assert not {head, landed} & found
        assert clean in found


async def test_a_squash_that_has_left_the_secret_out_stays(tmp_path, capsys):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        await t.propose("leak")
        secret = await t.write("leak", "key", "secret\n")
        await t.write("leak", "key", "removed\n")
        await t.land(1, "squash")
        await t.propose("later")
        later = await t.tip("later")
        await t.bob("PATCH", "pulls/2", {"state": "closed"})
        for branch in ("leak", "later"):
            await t.bob("DELETE", f"git/refs/heads/{branch}")

        await shell.run(f"repo sweep {WEB} --commit {secret} --yes")
        found = await commits_in(t.site)
        assert secret not in found
        assert later in found


@pytest.mark.long
async def test_proposals_outlast_a_restore_and_a_sweep(tmp_path, capsys):
    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        p = Proposer(t)
        heads = [await p.propose(each, path=each, onto=p.main) for each in ("open", "closed")]
        await t.rita("PATCH", "pulls/2", {"state": "closed"})
        await t.review(1)
        await shell.run(f"backup {saved}")

    async with site(tmp_path / "new", **SOON) as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {saved} --trust-names")
        restored = p.t = type(t)(here, t.tokens)
        await shell.run(f"repo sweep {WEB} --now --yes")
        await check_readable(restored, heads)
        await restored.merge(1)
        await restored.rita("PATCH", "pulls/2", {"state": "open"})
        assert await p.propose("closed") == (await restored.bob.get("pulls/2"))["head"]["sha"]


@pytest.mark.long
async def test_an_admin_removes_a_secret_from_a_proposal(tmp_path, capsys):
    async with team(tmp_path, **SOON) as t, terminal(t.site, capsys) as shell:
        secret = await Proposer(t).propose(content="secret\n")
        sweep = f"repo sweep {WEB} --commit {secret[:10]} --yes"
        assert "close each such proposal" in (await shell.run(sweep, code=2)).err
        await t.ada("PATCH", "pulls/1", {"state": "closed"})
        await shell.run(sweep)
        assert secret not in await commits_in(t.site)
        refused = await t.rita("PATCH", "pulls/1", {"state": "open"}, 422)
        assert "were removed" in refused.json["message"]


@pytest.mark.long
async def test_a_proposal_keeps_the_garbage_that_a_sweep_was_about_to_remove(tmp_path):
    """The sweep begins after the pack was checked. The client has left out the commit's parent."""
    async with team(tmp_path, **SOON) as t:
        p = Proposer(t)
        p.commit("parent")
        assert await p.push("refs/heads/gone", by=t.bob) == ""
        p.main = p.head
        await t.bob("DELETE", "git/refs/heads/gone")
        head = p.commit()
        service = t.site.service
        reached, go_on = held_up(service.writes, "submit")
        pushing = asyncio.create_task(p.push())
        await reached.wait()
        del service.writes.submit
        await service.writes.start_gc(NAME, by=OPERATOR, now=True)
        go_on.set()

        assert await pushing == ""
        assert {p.main, head} <= await commits_in(t.site)
        assert len(await t.bob.get("pulls/1/files")) == 2

"""Tests that nobody changes a file which another account has locked (L11). Ada holds the lock."""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, Pong, Prepare
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.service.write import revalidation
from node.service.write.command import Command
from tests.support.github import file
from tests.support.in_process import outposts, ssh_listener
from tests.support.in_process.git_node import git
from tests.support.in_process.outposts import MAIN, Clone
from tests.support.in_process.runtime import OPERATOR, A, B, C, push_to
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import WEB, team
from tests.support.stalls import Stall
from tests.support.values.ssh import need

NAME = RepositoryName.parse(WEB)
LOGO = "logo.psd"
REFUSAL = f"ada has locked {LOGO}"
LFS_JSON = "application/vnd.git-lfs+json"


async def lock(t, path=LOGO):
    locks = f"/{WEB}.git/info/lfs/locks"
    answer = await t.ada(
        "POST", locks, json.dumps({"path": path}).encode(), 201, content_type=LFS_JSON
    )
    return f"{locks}/{answer.json['lock']['id']}/unlock"


@asynccontextmanager
async def studio(tmp_path, capsys):
    """Yields a team whose ``main`` and ``develop`` have the logo, and Bob's clone."""
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        rules = {"refs/heads/main": None, "HEAD": {"force": ["write"]}}
        await t.site.edit({WEB: {"protect": rules}})
        await t.write("main", LOGO, "first", t.ada)
        await t.branch("develop")
        url = f"{shell.url}/{WEB}.git".replace("//", f"//x:{t.tokens['bob']}@")
        await asyncio.to_thread(git, "clone", url, "bob", cwd=tmp_path)
        yield t, Clone(tmp_path / "bob", url)


async def test_a_change_is_refused_on_every_ref_until_it_is_unlocked(tmp_path, capsys):
    async with studio(tmp_path, capsys) as (t, bob):
        unlock = await lock(t)
        for change in (("rm", LOGO), ("mv", LOGO, "other.psd"), ("mv", "-f", "text", LOGO)):
            await bob.git("reset", "--hard", "origin/main")
            await bob.git(*change)
            await bob.git("commit", "-m", "Change it")
            await bob.commit("notes")
            refs = ("main", "main:develop", "main:refs/heads/new", "main:refs/tags/v1")
            assert (await bob.push(*refs, ok=False)).count(REFUSAL) == len(refs)

        await t.ada("POST", unlock, b"{}", content_type=LFS_JSON)
        await bob.push()


async def test_other_refs_pass_and_so_does_a_change_that_was_undone(tmp_path, capsys):
    async with studio(tmp_path, capsys) as (t, bob):
        await lock(t)
        fine = await bob.commit("notes")
        await bob.commit(LOGO)
        await bob.push("main", "main~:refs/heads/fine", ":develop", ok=False)
        assert await t.tip("fine") == fine
        await bob.git("revert", "--no-edit", "HEAD")
        await bob.push("main", "main:fine", "main:refs/heads/new")


@pytest.mark.parametrize("source", ["main", "develop"])
async def test_a_branch_may_contain_the_holders_change(tmp_path, capsys, source):
    async with studio(tmp_path, capsys) as (t, bob):
        await lock(t)
        await bob.commit("notes")
        await bob.push("main:refs/heads/merged", "main:refs/heads/rebased")
        await t.write(source, LOGO, "second", t.ada)
        await bob.git("pull", "--no-rebase", "--no-edit", "origin", source)
        await bob.push("main:merged", "main:refs/heads/new")
        await bob.git("rebase", f"origin/{source}")
        await bob.push("+main:rebased", "main")
        assert (await t.bob("GET", f"/{WEB}/raw/main/{LOGO}")).body == b"second"


@pytest.mark.parametrize("branch", ["main", "develop"])
async def test_the_holders_change_cannot_be_taken_back(tmp_path, capsys, branch):
    async with studio(tmp_path, capsys) as (t, bob):
        await lock(t)
        await t.write(branch, LOGO, "second", t.ada)
        await bob.commit("notes")
        assert REFUSAL in await bob.push(f"+main:{branch}", ok=False)
        await bob.git("pull", "--no-rebase", "--no-edit", "--strategy=ours", "origin", branch)
        assert REFUSAL in await bob.push(f"main:{branch}", ok=False)


@pytest.mark.long
async def test_a_change_from_before_the_lock_stays_on_its_branch(tmp_path, capsys):
    async with studio(tmp_path, capsys) as (t, bob):
        numbers = [await t.propose(f"to-{base}", LOGO, base=base) for base in ("main", "develop")]
        await lock(t)
        await t.write("to-main", "notes", "More")
        for number in numbers:
            for method in ("merge", "squash", "rebase"):
                assert REFUSAL in await t.refusal(number, method)
        await bob.git("pull", "origin", "to-main")
        assert REFUSAL in await bob.push("main", ok=False)
        await bob.push("main:refs/heads/copy")
        await t.ada("PUT", f"pulls/{numbers[0]}/merge", {}, 200)


@pytest.mark.long
@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_anybody_may_merge_the_holders_pull_request(tmp_path, capsys, method):
    async with studio(tmp_path, capsys) as (t, _):
        await lock(t)
        other = await t.propose("other")
        await t.branch("logo")
        await t.write("logo", LOGO, "second", t.ada)
        await t.write("main", "notes", "More")
        await t.merge(await t.open("logo"), method)
        await t.bob("PUT", f"pulls/{other}/update-branch", {}, 202)
        await t.merge(other)


async def test_the_api_refuses_a_change_under_any_spelling(tmp_path, capsys):
    async with studio(tmp_path, capsys) as (t, _):
        await t.write("main", "TEXT", "Another file")
        await lock(t, "Logo.PSD")
        await lock(t, "TEXT")
        blob = (await t.bob.get(f"contents/{LOGO}"))["sha"]
        for method in ("PUT", "DELETE"):
            answer = await t.bob(method, f"contents/{LOGO}", file(sha=blob), 422)
            assert "ada has locked Logo.PSD" in answer.json["message"]
        await t.write("main", "text", "Not locked")
        await t.write("main", LOGO, "second", t.ada)


def _only_when_asked(sender, to, message):
    return None if to == C and isinstance(message, Prepare | Commit | Pong) else 0.001


@asynccontextmanager
async def three_nodes(tmp_path, ref=MAIN):
    """Yields a site, a function with which Ada locks a path, and one that pushes a logo to C."""
    async with site(tmp_path, (A, B, C), suspect_after_s=60) as web:
        ada = await web.service.access.credential((await web.account("ada")).token)
        await web.edit({"acme": {"kind": "group", "members": {"ada": "write"}}})
        old = await web.create(WEB, {LOGO: "first"})
        new = await web.create("acme/draft", {LOGO: "second"})
        draft = web.client("acme/draft")
        pack = git("pack-objects", "--revs", "--stdout", cwd=draft, stdin=f"{new}\n".encode())
        await web.cluster.read(C, NAME)
        commands = [Command(ref, old if ref == MAIN else ZERO_OID, new)]
        push = partial(push_to, web.cluster[C].service, NAME, commands, pack, by=OPERATOR)
        yield web, partial(web.service.locks.lock, NAME, by=ada), push


async def test_a_node_that_has_missed_a_lock_enforces_it(tmp_path):
    """A load balancer has sent the client's read of the refs to another node."""
    async with three_nodes(tmp_path) as (web, take_lock, push):
        web.cluster.network.rule = _only_when_asked
        await take_lock(LOGO)
        assert not (await web.cluster[C].replica(NAME)).register.locks
        assert REFUSAL in dict((await push()).rejections)[MAIN]


async def test_a_lock_stops_a_push_that_has_passed_the_check(tmp_path, monkeypatch):
    async with three_nodes(tmp_path) as (web, take_lock, push):
        stall = Stall()
        stall.before(monkeypatch, web.cluster[C].service.writes, "submit")
        pushing = asyncio.create_task(push())
        await stall.wait()
        await take_lock(LOGO)
        stall.resume.set()
        assert REFUSAL in dict((await pushing).rejections)[MAIN]


def lock_before_each_submission(monkeypatch, web, take_lock, paths):
    writes = web.cluster[C].service.writes
    submit_once = writes._submit_once

    async def lock_first(*arguments, **options):
        if paths:
            await take_lock(paths.pop(0))
        return await submit_once(*arguments, **options)

    monkeypatch.setattr(writes, "_submit_once", lock_first)


async def test_a_series_of_locks_on_other_files_delays_a_push_once(tmp_path, monkeypatch):
    async with three_nodes(tmp_path) as (web, take_lock, push):
        paths = [f"other-{number}.psd" for number in range(5)]
        lock_before_each_submission(monkeypatch, web, take_lock, paths)
        assert (await push()).kind is OutcomeKind.COMMITTED
        assert len(paths) == 3


@pytest.mark.parametrize("path", [LOGO, LOGO.upper()])
@pytest.mark.parametrize("is_new_ref", [False, True])
async def test_a_lock_stops_a_push_that_was_checked_twice(tmp_path, monkeypatch, path, is_new_ref):
    ref = "refs/heads/new" if is_new_ref else MAIN
    async with three_nodes(tmp_path, ref) as (web, take_lock, push):
        lock_before_each_submission(monkeypatch, web, take_lock, ["other.psd", path])
        assert f"ada has locked {path}" in dict((await push()).rejections)[ref]


async def test_a_push_is_refused_if_its_node_cannot_confirm_the_locks(tmp_path, monkeypatch):
    async with three_nodes(tmp_path) as (web, take_lock, push):
        await take_lock("other.psd")
        await web.cluster.read(C, NAME)
        monkeypatch.setattr(revalidation, "CATCH_UP_S", 0.1)
        web.cluster.network.rule = lambda sender, to, _: None if C in (sender, to) else 0.001
        with pytest.raises(ReadUnavailable, match="could not check whether it is up to date"):
            await push()


@pytest.mark.slow
async def test_over_ssh_only_a_key_of_the_holder_changes_the_file(tmp_path):
    need("ssh")
    async with ssh_listener.ssh_site(tmp_path) as here:
        name = RepositoryName.parse(ssh_listener.WEB)
        service = here.site.service
        await here.site.edit({name.key: {"grants": {"bob": "write"}}})
        ada = await service.access.credential((await here.site.account("ada")).token)
        await service.locks.lock(name, LOGO, by=ada)
        await here.git("clone", here.url, "work")
        work = Clone(here.folder / "work", here.url)
        await work.commit(LOGO)
        assert REFUSAL in (await here.git("push", key="bob", cwd=work.path, ok=False)).err
        await here.git("push", key="ada", cwd=work.path)


@pytest.mark.long
async def test_an_outpost_and_its_home_enforce_the_locks_of_home(tmp_path):
    async with outposts.world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", w.leader())
        bob = await w.clone("bob", w.leader())
        with w.paused():
            early = await bob.commit(LOGO, "his")
            await bob.push("main:early")
            body = json.dumps({"path": LOGO}).encode()
            locks = f"/{outposts.WEB}.git/info/lfs/locks"
            locked = await w.call(A, "POST", locks, body, **{"Content-Type": LFS_JSON})
            assert locked.status == 201
            await w.cluster.read(w.leader(), RepositoryName.parse(outposts.WEB))
            assert REFUSAL in await bob.push("main", ok=False)

            await ada.commit(LOGO, "hers")
            await ada.push()
            await bob.git("fetch")
            await bob.git("reset", "--hard", "origin/main")
            last = await bob.commit("notes")
            await bob.push()
        conflict = f"refs/conflicts/eu/heads/early/{early[:10]}"
        assert await w.equal() == {outposts.MAIN: last, conflict: early}

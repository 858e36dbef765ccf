"""A merge queue's candidate that contains a proposal reaches CI, but no guest and no clone."""

import asyncio
from dataclasses import replace

import pytest

from node.protocol.model.metadata_refs import CANDIDATE_MARKERS_PREFIX
from tests.support.asgi import ask
from tests.support.cluster.harness import free_port_range, git
from tests.support.github import WEB, Api
from tests.support.in_process.clone import Clone
from tests.support.in_process.outposts import world
from tests.support.in_process.ssh_port import ssh_port
from tests.support.merge_queue import STRICT, Queue
from tests.support.proposed_packs import propose, upload
from tests.support.pulls import ROLES, Team, team
from tests.support.secrets_by_id import downloads, fetches
from tests.support.values.access import tokens
from tests.support.values.lfs import pointer
from tests.support.values.ssh import new_key, ssh_command

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PICTURE = b"a picture"
PROPOSED = b"git-lfs.github.com"
"""Only the proposal has a file with this text."""


async def queued(t):
    """Fills the queue of a public repository with a branch, a proposal and another branch.
    Returns their candidates."""
    await t.site.edit({WEB: {"grants": ROLES, "public": True}})
    await t.protect(**STRICT)
    queue = Queue(t)
    await queue.ready("before")
    await upload(t.rita, PICTURE)
    assert not await propose(t.rita, "topic", pointer(PICTURE))
    head = (await t.rita.get("pulls/2"))["head"]["sha"]
    await t.bob("PUT", "pulls/2/release", {"sha": head})
    await t.review(2)
    await queue.report(head)
    await queue.ready("behind")
    candidates = []
    for number in (1, 2, 3):
        await queue.ask(number, "merge")
        candidates.append(await queue.candidate(number))
    return candidates


async def signed_in(site, name):
    visitor = await site.account(name)
    api = Api(site, token=visitor.token)
    api.headers["Cookie"] = f"gitquorum={visitor.cookie}"
    return api


async def shows_proposal(api, revision):
    """Tells for each address whether its answer has the proposal's text."""
    paths = [
        f"/{WEB}/compare/before...{revision}",
        f"/repos/{WEB}/search?q=github&rev={revision}",
        f"/api/v3/repos/{WEB}/compare/before...{revision}",
    ]
    headers = api.headers | {"Accept": "text/html, application/json"}
    answers = [await ask(api.app, "GET", path, headers=headers) for path in paths]
    assert all(answer.status < 500 for answer in answers)
    return [PROPOSED in answer.body for answer in answers]


async def test_a_guest_gets_a_proposals_candidate_and_later_ones_only_once_it_has_landed(tmp_path):
    async with team(tmp_path) as t:
        before, proposed, behind = await queued(t)
        stranger, member = [await signed_in(t.site, name) for name in ("gus", "mia")]
        await t.site.edit({WEB: {"grants": {"mia": "read"}}})
        clone = Clone(tmp_path / "clone")

        async def check(api, candidate, *, is_shown):
            status = 200 if is_shown else 404
            for revision in (candidate.branch, candidate.commit):
                assert await shows_proposal(api, revision) == [is_shown] * 3
                for path in (f"raw/{revision}:added", f"archive/{revision}.zip"):
                    await api("GET", f"/{WEB}/{path}", status=status)
                for page in ("files", "log", "commit"):
                    await api("GET", f"/{WEB}/{page}/{revision}", None, status, Accept="text/html")
                await api("GET", f"contents/added?ref={revision}", status=status)
            for path in (f"branches/{candidate.branch}", f"git/ref/heads/{candidate.branch}"):
                await api("GET", path, status=status)
            for path in ("branches", "git/matching-refs/heads", f"/repos/{WEB}/refs"):
                assert (candidate.branch.encode() in (await api("GET", path)).body) == is_shown
            assert await fetches(api, candidate.commit) == is_shown
            assert await downloads(api, PICTURE) == is_shown

        for guest in (Api(t.site), stranger):
            for candidate in (proposed, behind):
                await check(guest, candidate, is_shown=False)
            assert set(await clone.branches(guest)) == {"main", "before", "behind", before.branch}
            assert await fetches(guest, before.commit)
            for path in ("queue", "pull/2", "pull/3"):
                await guest("GET", f"/{WEB}/{path}", Accept="text/html")
        await check(member, proposed, is_shown=True)

        queue = Queue(t)
        for candidate in (before, proposed):
            await queue.report(candidate.commit)
        await queue.landed(2)
        await check(stranger, behind, is_shown=True)
        assert behind.branch in await clone.branches(stranger)


async def test_a_candidate_stays_withheld_after_the_proposal_before_it_has_left(tmp_path):
    async with team(tmp_path) as t:
        _, proposed, behind = await queued(t)
        register = await Queue(t).register()
        refs = register.refs.changed({f"refs/heads/{proposed.branch}": None})
        guest = await t.site.service.access.credential("")
        withheld = await t.site.service.published.withheld_refs(replace(register, refs=refs), guest)
        assert withheld == {f"refs/heads/{behind.branch}"}


async def test_a_candidate_stays_withheld_in_the_queue_of_another_base_with_the_same_tip(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("develop")
        rules = {"refs/heads/main": STRICT, "refs/heads/develop": STRICT}
        await t.site.edit({WEB: {"public": True, "protect": rules}})
        queue = Queue(t)
        assert not await propose(t.rita, "topic", PROPOSED)
        head = (await t.rita.get("pulls/1"))["head"]["sha"]
        await queue.report(head)

        async def enqueue():
            await t.bob("PUT", "pulls/1/release", {"sha": head})
            for reviewer in (t.carol, t.dave):
                await t.review(1, by=reviewer)
            await queue.ask(1, "merge")
            return await queue.candidate(1)

        await enqueue()
        await queue.cancel(1)
        await t.bob("PATCH", "pulls/1", {"base": "develop"})
        candidate = await enqueue()
        await t.bob("POST", "issues/1/comments", {"body": "Now it is in the right queue."}, 201)
        assert not await fetches(Api(t.site), candidate.commit)

        await queue.report(candidate.commit)
        await queue.landed(1)
        assert not [ref for ref in (await queue.register()).refs if CANDIDATE_MARKERS_PREFIX in ref]


@pytest.mark.long
async def test_only_ci_clones_the_candidate_and_an_outpost_lacks_it(tmp_path):
    def run(*words, ok=True):
        ssh = ssh_command(tmp_path, "gus")
        return asyncio.to_thread(git, *words, cwd=tmp_path, ok=ok, GIT_SSH_COMMAND=ssh)

    settings = {"ssh_port": free_port_range(1), "ssh_host_keys": tmp_path / "key"}
    async with world(tmp_path, **settings) as w:
        (home,) = w.nodes("us")
        others = {name: (await w.site.account(name)).token for name in ROLES.keys() - w.tokens}
        t = Team(w.site, w.tokens | others)
        await w.site.account("gus")
        await w.site.edit({"gus": {"keys": {"id": {"key": new_key(tmp_path / "gus")}}}})
        await w.site.edit({WEB: {"tokens": tokens("web", "write") | tokens("web", "read")}})
        await w.add_outpost()
        before, proposed, behind = await queued(t)

        url = f"{w.site.url(home)}/{WEB}.git"

        def sending(token):
            return "-c", f"http.extraHeader=Authorization: Bearer {token}"

        for number, token in enumerate((t.tokens["bob"], "web-read")):
            version = f"protocol.version={2 * number}"
            folder = f"mirror-{number}"
            await run(*sending(token), "-c", version, "clone", "--mirror", url, folder)
            objects = await run("-C", folder, "cat-file", "--batch-all-objects", "--batch")
            assert before.commit in objects.out
            assert PROPOSED.decode() not in objects.out
            # Git sends this password only after a refusal.
            with_password = url.replace("//", f"//x:{token}@")
            await run("-C", folder, "fetch", with_password, proposed.branch)
        await run(*sending("web-write"), "clone", "--bare", "--branch", proposed.branch, url, "ci")

        async with ssh_port(w.site, home) as base:
            remote = f"{base}/{WEB}.git"
            for version in ("protocol.version=0", "protocol.version=2"):
                assert proposed.branch not in (await run("-c", version, "ls-remote", remote)).out
            archive = "archive", f"--remote={remote}", "--output=archive.tar"
            await run(*archive, before.branch)
            for name in (proposed.branch, f"heads/{behind.branch}"):
                assert "no such ref" in (await run(*archive, name, ok=False)).err

        await t.branch("last")
        await w.wait_for(lambda: "refs/heads/last" in w.refs("eu") and w.idle())
        lacking = w.refs().keys() - w.refs("eu").keys()
        assert lacking == {f"refs/heads/{each.branch}" for each in (proposed, behind)}

        queue = Queue(t)
        for candidate in (before, proposed):
            await queue.report(candidate.commit)
        await queue.landed(2)
        assert f"refs/heads/{behind.branch}" in await w.equal()

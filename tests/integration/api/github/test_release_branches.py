"""A writer can begin a protected branch at any commit that a reviewed merge has brought."""

from itertools import cycle

import pytest

from tests.support.github import WEB
from tests.support.in_process import outposts
from tests.support.in_process.runtime import A, B, C
from tests.support.pulls import Team, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REVIEWED = {"approvals": 1}
RELEASES = "refs/heads/release/*"


async def begin(by, oid, status=201):
    body = {"ref": f"refs/heads/release/{oid[:8]}", "sha": oid}
    answer = await by("POST", "git/refs", body, status)
    assert status == 201 or "that a reviewed merge has put" in answer.json["message"]
    assert status == 201 or "--skip-review" in answer.json["message"]


async def protect(t, rules, of=WEB):
    await t.site.edit({of: {"protect": rules}})


@pytest.mark.long
@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_every_commit_that_a_merge_has_brought_qualifies(tmp_path, method):
    async with team(tmp_path, nodes=(A, B, C)) as t:
        await protect(t, {RELEASES: REVIEWED})
        root = await t.tip()
        number = await t.propose("one")
        proposed = {await t.tip("one"), await t.write("one", "one", "2\n")}
        await t.land(await t.propose("two"), method)
        await t.land(number, method)
        await t.land(await t.propose("three"), method)

        history = {each["sha"] for each in await t.dave.get("commits")}
        assert len(history - {root}) == {"merge": 7, "squash": 3, "rebase": 4}[method]
        for oid, node in zip(history - {root}, cycle((B, C)), strict=False):
            await begin(t.at(node, "dave"), oid)
        for oid in root, *(proposed - history):
            await begin(t.dave, oid, 422)


async def test_a_later_merge_does_not_vouch_for_what_its_base_had(tmp_path):
    async with team(tmp_path) as t:
        await t.land(await t.propose("one"))
        await t.protect(skip_review=["bob"])
        pushed = await t.write("main", "pushed", "1\n")
        number = await t.propose("two")
        exempt = await t.tip("two")
        await t.merge(number)
        await t.protect(skip_review=None)
        await t.land(await t.propose("three"))

        await protect(t, {RELEASES: REVIEWED})
        for oid in pushed, exempt:
            await begin(t.bob, oid, 422)


async def test_a_promotion_vouches_for_the_commits_of_a_branch_with_less_review(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("develop")
        await protect(t, {RELEASES: REVIEWED, "refs/heads/develop": {"approvals": 0}})
        result = (await t.merge(await t.propose("one", base="develop")))["sha"]
        await begin(t.bob, result, 422)
        await t.land(await t.open("develop"))
        await begin(t.bob, result)


@pytest.mark.long
@pytest.mark.parametrize("is_deleted", [False, True])
async def test_merges_under_a_former_name_of_the_default_branch_qualify(tmp_path, is_deleted):
    async with team(tmp_path) as t:
        await protect(t, {RELEASES: REVIEWED, "HEAD": REVIEWED, "refs/heads/main": None})
        result = await t.land(await t.propose("one"))
        await t.land(await t.propose("two"))
        await t.branch("trunk")
        await t.ada("PATCH", f"/api/v3/repos/{WEB}", {"default_branch": "trunk"})
        unreviewed = await t.write("main", "later", "1\n")
        if is_deleted:
            await t.ada("DELETE", "git/refs/heads/main")

        await begin(t.bob, result)
        await begin(t.bob, unreviewed, 422)


async def test_the_merge_must_have_had_as_much_review(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(approvals=None)
        unrequired = await t.land(await t.propose("one"))
        await t.protect(approvals=1, skip_review=["bob"])
        exempt = (await t.merge(await t.propose("two")))["sha"]
        await t.protect(skip_review=None)
        once = await t.land(await t.propose("three"))
        await t.protect(approvals=2)
        results = []
        for name in "four", "five":
            number = await t.propose(name)
            await t.review(number, by=t.dave)
            results.append(await t.land(number))

        await protect(t, {RELEASES: {"approvals": 2}})
        await begin(t.bob, once, 422)
        await begin(t.bob, results[0])
        await protect(t, {RELEASES: REVIEWED})
        await begin(t.bob, unrequired, 422)
        await begin(t.bob, exempt, 422)
        await begin(t.bob, once)


@pytest.mark.long
async def test_the_base_need_not_be_the_default_but_must_be_as_strict(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("stable")
        stable = "refs/heads/stable"
        await protect(t, {RELEASES: REVIEWED, stable: REVIEWED | {"skip_review": ["bob"]}})
        result = await t.land(await t.propose("one", base="stable"))
        await begin(t.bob, result, 422)

        await protect(t, {stable: {"skip_review": None}})
        await t.site.edit({"acme": {"kind": "group", "protect": {RELEASES: REVIEWED}}})
        await begin(t.bob, result, 422)
        await protect(t, {stable: REVIEWED}, of="acme")
        await begin(t.bob, result)


@pytest.mark.long
async def test_a_result_that_was_removed_from_its_base_does_not_qualify(tmp_path):
    async with team(tmp_path) as t:
        root = await t.tip()
        removed = await t.land(await t.propose("one"))
        await t.protect(approvals=None)
        await t.ada("PATCH", "git/refs/heads/main", {"sha": root, "force": True})
        await t.protect(approvals=1)
        await protect(t, {RELEASES: REVIEWED})
        await begin(t.bob, removed, 422)


@pytest.mark.long
async def test_a_release_branch_can_begin_at_an_outpost(tmp_path):
    async with outposts.world(tmp_path) as w:
        await w.site.edit({WEB: {"protect": {outposts.MAIN: REVIEWED, RELEASES: REVIEWED}}})
        await w.add_outpost()
        t = Team(w.site, w.tokens)
        number = await t.propose("one")
        brought = await t.tip("one")
        await t.review(number, by=t.ada)
        await t.merge(number)
        await w.equal()

        bob = await w.clone("bob", w.leader())
        await bob.push(f"{brought}:refs/heads/release/1")
        assert (await w.equal())["refs/heads/release/1"] == brought


async def test_a_squash_has_had_the_statuses_that_its_base_requires(tmp_path):
    async with team(tmp_path) as t:

        async def squash(branch):
            number = await t.propose(branch)
            status = {"context": "ci", "state": "success"}
            await t.carol("POST", f"statuses/{await t.tip(branch)}", status)
            return await t.land(number, "squash")

        await t.protect(statuses=["ci"], strict=True)
        earlier = await squash("one")
        tip = await squash("two")
        for stricter in {"statuses": ["ci", "audit"]}, {"statuses": ["ci"], "reporters": ["ada"]}:
            await protect(t, {RELEASES: REVIEWED | stricter})
            body = {"ref": "refs/heads/release/1", "sha": tip}
            refusal = await t.bob("POST", "git/refs", body, 422)
            assert "lacks required statuses" in refusal.json["message"]

        await protect(t, {RELEASES: {"reporters": None}})
        await begin(t.bob, tip)
        await begin(t.bob, earlier)

"""A writer can begin a protected branch at the result of any reviewed merge, and nowhere else."""

import pytest

from tests.support.github import WEB
from tests.support.in_process.runtime import A, B, C
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REVIEWED = {"approvals": 1}
RELEASES = "refs/heads/release/*"


async def begin(by, oid, status=201):
    body = {"ref": f"refs/heads/release/{oid[:8]}", "sha": oid}
    answer = await by("POST", "git/refs", body, status)
    assert status == 201 or "the result of a reviewed merge" in answer.json["message"]


async def protect(t, rules, of=WEB):
    await t.site.edit({of: {"protect": rules}})


@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_every_result_qualifies_but_no_commit_on_the_way(tmp_path, method):
    async with team(tmp_path, nodes=(A, B, C)) as t:
        await protect(t, {RELEASES: REVIEWED})
        number = await t.propose("one", content="a back door\n")
        undone = await t.tip("one")
        await t.write("one", "one", "harmless\n")
        first = await t.land(number, method)
        second = await t.land(await t.propose("two"), method)
        await t.land(await t.propose("three"), method)

        await begin(t.at(B, "dave"), first)
        await begin(t.at(C, "dave"), second)
        await begin(t.dave, undone, 422)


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


async def test_a_result_that_was_removed_from_its_base_does_not_qualify(tmp_path):
    async with team(tmp_path) as t:
        root = await t.tip()
        removed = await t.land(await t.propose("one"))
        await t.protect(approvals=None)
        await t.ada("PATCH", "git/refs/heads/main", {"sha": root, "force": True})
        await t.protect(approvals=1)
        await protect(t, {RELEASES: REVIEWED})
        await begin(t.bob, removed, 422)

"""Code owners and groups as reviewers, from the push to the auditor's report."""

import asyncio

import pytest

from node.records.pulls.owners.file import BYTES_MAX
from node.service.pulls.attention import owner_requests
from tests.integration.api.web.pull_helpers import browser
from tests.support.code_owners import FILE, OWNERS, asked, furnish
from tests.support.github import WEB, Api, validate
from tests.support.in_process.runtime import A, B, C
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import team, text
from tests.support.values.access import group

pytestmark = pytest.mark.usefixtures("unpaced_queries")


async def newly_asked(t, number):
    async with asyncio.timeout(30):
        while not (names := await asked(t, number)):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    return names


async def test_owners_are_asked_once_and_each_path_waits_for_one_of_them(tmp_path):
    async with team(tmp_path) as t:
        base = await furnish(t)
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic", onto=base)
        number = await t.open("topic", draft=True)
        assert await asked(t, number) == []
        await t.bob("PATCH", f"pulls/{number}", {"draft": False})
        assert await asked(t, number) == ["dave"]

        await t.bob("DELETE", f"pulls/{number}/requested_reviewers", {"reviewers": ["dave"]})
        await t.site.commit(WEB, {"db/schema": "1"}, branch="topic")
        assert await newly_asked(t, number) == ["ops"]
        validate("PullRequestSimple", await t.bob.get("pulls"))
        waiting = await t.carol.get("pulls/search?q=review-requested:carol")
        assert waiting["total_count"] == 1

        await t.review(number)
        assert await asked(t, number) == []
        assert "@dave for prod/deploy" in await t.refusal(number)
        page = await (await browser(t, "bob")).reads(f"/{WEB}/pull/{number}")
        assert "Needs an approval by @dave prod/deploy" in page
        assert "Approved by carol db/schema" in page

        await t.site.edit({WEB: {"public": True}})
        assert "@dave" not in await t.site.stranger().reads(f"/{WEB}/pull/{number}")

        # An owner's approval counts for its paths although the rule lists another approver.
        await t.protect(approvers=["carol"])
        await t.review(number, by=t.dave)
        await t.merge(number)
        rows = []
        page = {"next": ""}
        while page["next"] is not None:
            after = page["next"] and f"&cursor={page['next']}"
            page = await t.ada.get(f"/repos/{WEB}/reviews?branch=main{after}")
            rows += [row for row in page["rows"] if row["request"]]
        assert [
            (each["owners"], each["paths"], each["approvers"]) for each in rows[0]["owners"]
        ] == [
            (["@acme/ops"], ["db/schema"], ["carol"]),
            (["@dave"], ["prod/deploy"], ["dave"]),
        ]


async def test_nothing_in_a_pull_request_avoids_an_owner(tmp_path):
    many = {f"a/{at}": "" for at in range(3100)}
    changes = {
        "edit-file": ({FILE: "", "prod/deploy": "2"}, b""),
        "rename-out": ({"prod/deploy": None, "free/deploy": text()}, b""),
        "rename-in": ({"free/a": None, "prod/a": text(l1="a")}, b""),
        "mode": ({}, b"M 755 inline prod/deploy\ndata <<END\n%bEND\n" % text().encode()),
        "link": ({}, b"M 120000 inline db\ndata 4\nfree\n"),
        "submodule": ({}, b"M 160000 %b db\n" % (b"1" * 40)),
        "latin-1": ({b"prod/caf\xe9": "1"}, b""),
        "many": (many | {"prod/z": "1"}, b""),
    }
    async with team(tmp_path) as t:
        base = await furnish(t, OWNERS.replace("@acme/ops", "@dave"))
        for name, (files, more) in changes.items():
            await t.site.commit(WEB, files, branch=name, onto=base, more=more)
            number = await t.open(name)
            await t.review(number)
            assert "code owners is required: @dave" in await t.refusal(number), name

        # The owners are those of the present base, and an approval for another base is void.
        await t.site.commit(WEB, {FILE: ""}, branch="lax", onto=base)
        await t.site.commit(WEB, {"prod/deploy": "3"}, branch="retarget", onto=base)
        number = await t.open("retarget", "lax")
        assert await asked(t, number) == []
        await t.bob("PATCH", f"pulls/{number}", {"base": "main"})
        assert await asked(t, number) == ["dave"]

        # Git follows a file that the base has moved, so the merge changes a path of Dave's.
        await t.site.commit(WEB, {"free/a": text(l1="a", l9="b")}, branch="moved", onto=base)
        number = await t.open("moved")
        await t.review(number)
        await t.protect(approvals=None)
        await t.site.commit(WEB, {"free/a": None, "prod/a": text(l1="a")})
        await t.protect(approvals=0)
        assert "@dave for prod/a" in await t.refusal(number)


async def test_a_branch_from_before_the_file_has_the_owners_of_the_default_branch(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("v1")
        old = await t.tip()
        await furnish(t, OWNERS + "!/free/ @dave\n")
        await t.site.edit(
            {WEB: {"protect": {"refs/heads/v*": {"approvals": 1, "code_owners": True}}}}
        )
        await t.site.commit(WEB, {"free/a": "1"}, branch="unusable", onto=old)
        number = await t.open("unusable", "v1")
        assert f"line 4 of {FILE} on the default branch" in await t.refusal(number)

        await t.site.commit(WEB, {FILE: ""}, branch="own-file", onto=old)
        number = await t.open("own-file", "v1")
        await t.review(number)
        assert f"@dave for {FILE}" in await t.refusal(number)

        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="fix", onto=old)
        number = await t.open("fix", "v1")
        assert await asked(t, number) == ["dave"]
        await t.review(number)
        assert "@dave for prod/deploy" in await t.refusal(number)
        await t.review(number, by=t.dave)
        await t.merge(number)


async def test_a_branch_has_the_default_owners_too_until_it_changes_the_file(tmp_path):
    async with team(tmp_path) as t:
        old = await furnish(t, "/free/ @ada\n/.github/ @bob @dave\n")
        await t.branch("v1")
        await furnish(t, "/prod/ @dave\n/.github/ @dave\n")
        rule = {"approvals": 1, "code_owners": True}
        await t.site.edit({WEB: {"protect": {"refs/heads/v*": rule}}})

        await t.site.commit(WEB, {"prod/deploy": "2", "free/a": "2"}, branch="fix", onto=old)
        fix = await t.open("fix", "v1")
        assert sorted(await asked(t, fix)) == ["ada", "dave"]
        await t.review(fix)
        assert "@ada for free/a; @dave for prod/deploy" in await t.refusal(fix)

        # A merge of the default branch that keeps the older file would make that the base's own.
        ours = b"merge %b\n" % (await t.tip()).encode()
        await t.site.commit(
            WEB, {}, branch="ours", onto=old, more=ours + b"M 644 inline x\ndata 0\n"
        )
        number = await t.open("ours", "v1")
        await t.review(number)
        assert f"@dave for {FILE}" in await t.refusal(number)

        await t.site.commit(WEB, {FILE: "* @carol\n"}, branch="own-file", onto=old)
        number = await t.open("own-file", "v1")
        await t.review(number)
        assert f"@dave for {FILE}" in await t.refusal(number)
        await t.review(number, by=t.dave)
        await t.merge(number)
        await t.merge(fix)


async def test_a_queue_follows_the_owners_of_the_default_branch(tmp_path):
    async with team(tmp_path) as t:
        old = await t.tip()
        await t.branch("v1")
        await t.protect(approvals=None)
        await t.site.commit(WEB, {"CODEOWNERS": "* @dave\n"})
        await t.site.edit({WEB: {"protect": {"refs/heads/v*": {**STRICT, "code_owners": True}}}})
        queue = Queue(t)
        await queue.report(await t.site.commit(WEB, {"a": "1"}, branch="fix", onto=old))
        number = await t.open("fix", "v1")
        await t.review(number)
        await queue.ask(number)
        await queue.idle()
        assert not await queue.branches()

        await t.write("main", "CODEOWNERS", "* @carol\n")
        await queue.candidate(number)
        await t.write("main", "CODEOWNERS", "* @dave\n")
        await queue.once(number, lambda pull: not pull.intent.is_queued)


async def test_commits_that_undo_a_change_need_its_owner_or_a_squash(tmp_path):
    async with team(tmp_path) as t:
        base = await furnish(t)
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic", onto=base)
        await t.site.commit(WEB, {"prod/deploy": text(), "free/b": "1"}, branch="topic")
        number = await t.open("topic")
        await t.review(number)
        for method in ("merge", "rebase"):
            refused = await t.bob("PUT", f"pulls/{number}/merge", {"merge_method": method}, 405)
            assert "@dave for prod/deploy (a later commit undoes" in refused.json["message"]
        page = await (await browser(t, "bob")).reads(f"/{WEB}/pull/{number}")
        assert "Ready to merge" in page
        assert "only a squash can land" in page

        await t.review(number, by=t.dave)
        await t.bob("PUT", f"pulls/{number}/merge", {"merge_method": "rebase"})


async def test_what_cannot_be_used_is_named_and_needs_an_admin(tmp_path):
    async with team(tmp_path) as t:
        base = await furnish(t, "/prod/ dave\n/db/ @rita\n")
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic", onto=base)
        number = await t.open("topic")
        await t.review(number, by=t.dave)
        assert f"an admin for prod/deploy (line 1 of {FILE}" in await t.refusal(number)

        errors = await t.bob.get("codeowners/errors")
        validate("CodeownersErrors", errors)
        assert [(each["line"], each["kind"]) for each in errors["errors"]] == [
            (1, "Invalid line"),
            (2, "Unknown owner"),
        ]
        bob = await browser(t, "bob")
        page = await bob.reads(f"/{WEB}/files/main/{FILE}")
        assert "'dave' is not an owner" in page
        assert "@rita is not an account or a group that may write" in page
        await t.site.edit({WEB: {"public": True}})
        assert len((await Api(t.site).get("codeowners/errors"))["errors"]) == 1

        await t.site.commit(WEB, {FILE: "#" * (BYTES_MAX + 1)}, branch="large", onto=base)
        link = b"M 120000 inline %b\ndata 1\nx\n" % FILE.encode()
        await t.site.commit(WEB, {"CODEOWNERS": ""}, branch="link", onto=base, more=link)
        for branch, paths in ("large", [FILE]), ("link", [FILE, "CODEOWNERS"]):
            found = (await t.bob.get(f"codeowners/errors?ref={branch}"))["errors"]
            assert {each["kind"] for each in found} == {"Invalid file"}
            assert [each["path"] for each in found] == paths
        assert "has no effect" in await bob.reads(f"/{WEB}/files/link/CODEOWNERS")

        await t.review(number, by=t.ada)
        await t.merge(number)


async def test_a_group_is_asked_like_an_account(tmp_path):
    async with team(tmp_path) as t:
        await t.site.account("eve")
        await t.site.edit({"ops": group(carol="read", bob="read"), "strangers": group(eve="read")})
        await t.site.edit({WEB: {"public": True}})
        await t.protect(code_owners=True)
        number = await t.propose("topic")
        path = f"pulls/{number}/requested_reviewers"
        for slug in ("strangers", "absent", "carol"):
            await t.bob("POST", path, {"team_reviewers": [slug]}, 422)
        await t.bob("POST", path, {"team_reviewers": ["ops"]}, 201)
        await t.review(number, "COMMENT", by=t.bob)
        assert await asked(t, number) == ["ops"]

        await t.bob("DELETE", path, {"team_reviewers": ["ops"]})
        assert await asked(t, number) == []
        bob = await browser(t, "bob")
        form = {"do": "ask", "reviewers": "@acme/ops", "key": "1"}
        assert (await bob.post(f"/{WEB}/pull/{number}", form)).status == 303
        page = await bob.reads(f"/{WEB}/pull/{number}")
        assert "ops is asked for a review" in page
        assert "main has no CODEOWNERS file" in page
        assert "no longer has access" not in page
        assert "will not count" not in page

        await t.bob("POST", path, {"reviewers": ["dave"]}, 201)
        await t.site.edit({"dave": {"disabled": True}})
        await t.bob("POST", path, {"reviewers": ["dave", "carol"]}, 201)


@pytest.mark.long
async def test_another_voter_asks_if_the_coordinator_has_not(tmp_path, monkeypatch):
    monkeypatch.setattr(owner_requests, "FIRST_DELAY_S", 3600.0)
    monkeypatch.setattr(owner_requests, "LATER_DELAY_S", 0.05)
    async with team(tmp_path, (A, B, C)) as t:
        base = await furnish(t)
        await t.site.commit(WEB, {"other": "1"}, branch="topic", onto=base)
        number = await t.open("topic")
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic")
        assert await newly_asked(t, number) == ["dave"]

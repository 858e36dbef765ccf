"""A repository or its owner chooses the merge methods, and has merged branches deleted."""

import pytest

from node.service.pulls.branches import Branches
from tests.support.github import WEB, Api
from tests.support.merge_queue import STRICT, Queue
from tests.support.page_forms import visit
from tests.support.pulls import team, text

REPOSITORY = f"/api/v3/repos/{WEB}"
ONLY_SQUASH = {"allow_merge_commit": False, "allow_rebase_merge": False}
DELETES = {"delete_branch_on_merge": True}
FIELDS = ("allow_merge_commit", "allow_squash_merge", "allow_rebase_merge", *DELETES)
TERRAFORM = {"Accept": "application/vnd.github.stone-crop-preview+json"}


async def settings(api, path=REPOSITORY, **headers):
    shown = (await api("GET", path, **headers)).json
    return [shown[field] for field in FIELDS]


async def branches(t):
    return [each["name"] for each in await t.ada.get("branches")]


async def with_owner(t):
    """Returns a client of the owner's admin."""
    token = (await t.site.account("olga")).token
    await t.site.edit({"acme": {"kind": "group", "members": {"olga": "admin"}}})
    return Api(t.site, token=token)


async def test_only_the_allowed_methods_merge(tmp_path):
    async with team(tmp_path) as t:
        await t.bob("PATCH", REPOSITORY, ONLY_SQUASH, 403)
        await t.ada("PATCH", REPOSITORY, ONLY_SQUASH)
        assert await settings(t.rita) == [False, True, False, False]
        await t.propose("topic")
        await t.review(1)
        assert (await t.bob.get("pulls/1"))["merge_methods"] == ["squash"]
        for method in ("merge", "rebase"):
            assert f"{method} is not allowed" in await t.refusal(1, method)
            await t.bob("PUT", "pulls/1/auto_merge", {"merge_method": method}, 422)
        page = await visit(t, "bob", f"/{WEB}/pull/1")
        assert page.html.count("<option") == 1
        assert page.fields["method"] == "squash"

        merged = (await t.bob("PUT", "pulls/1/merge", {})).json
        assert len((await t.bob.get(f"commits/{merged['sha']}"))["parents"]) == 1


async def test_the_last_method_cannot_be_forbidden(tmp_path):
    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, ONLY_SQUASH)
        await t.ada("PATCH", REPOSITORY, {"allow_squash_merge": False, "description": "New"}, 422)
        everything = {WEB: {"forbidden_methods": ["merge", "squash", "rebase"]}}
        await t.ada("PATCH", "/access", everything, 422)
        assert await settings(t.ada) == [False, True, False, False]
        assert (await t.ada.get(REPOSITORY))["description"] is None


async def test_a_new_repository_gets_the_settings_of_its_request(tmp_path):
    async with team(tmp_path) as t:
        await t.bob("POST", "/api/v3/user/repos", {"name": "new", **ONLY_SQUASH, **DELETES}, 201)
        assert await settings(t.bob, "/api/v3/repos/bob/new") == [False, True, False, True]


async def test_a_repository_cannot_undo_its_owners_choice(tmp_path):
    async with team(tmp_path) as t:
        olga = await with_owner(t)
        await t.ada("PATCH", REPOSITORY, {"allow_squash_merge": False})
        await t.ada("PATCH", "/api/v3/orgs/acme", ONLY_SQUASH, 403)
        await olga("PATCH", "/api/v3/orgs/acme", ONLY_SQUASH | DELETES)
        assert await settings(olga, "/api/v3/orgs/acme") == [False, True, False, True]
        # The two have no method in common.
        assert await settings(t.ada) == [False, True, False, True]
        for wish in ({"allow_merge_commit": True}, {"delete_branch_on_merge": False}):
            assert "owner" in (await t.ada("PATCH", REPOSITORY, wish, 422)).json["message"]
        assert await settings(t.ada, **TERRAFORM) == [True, False, True, False]

        await t.propose("topic")
        await t.review(1)
        assert "not allowed" in await t.refusal(1)
        await t.merge(1, "squash")
        assert await branches(t) == ["main"]


async def test_an_approval_for_a_squash_is_not_enough_where_squashes_are_forbidden(tmp_path):
    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, {"allow_squash_merge": False})
        await t.propose("topic", "text", text(l5="ours"))
        await t.review(1)
        await t.write("topic", "text", "Unseen\n")
        await t.write("topic", "text", text(l5="ours"))
        shown = await t.bob.get("pulls/1")
        assert (shown["mergeable_state"], shown["merge_methods"]) == ("blocked", [])
        assert "squash" not in await t.refusal(1)


async def test_a_queued_merge_ends_when_its_method_is_forbidden(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)
        await queue.ask(await queue.ready("topic"), "merge")
        await queue.candidate(1)
        await t.ada("PATCH", REPOSITORY, ONLY_SQUASH)
        assert "merge is not allowed" in (await queue.ended(1)).detail
        assert await queue.branches() == []


async def test_the_queue_deletes_the_branch_that_it_has_landed(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        await t.ada("PATCH", REPOSITORY, ONLY_SQUASH | DELETES)
        queue = Queue(t)
        await queue.ready("topic")
        await t.bob("PUT", "pulls/1/auto_merge", {})
        await queue.report((await queue.candidate(1)).commit)
        assert (await queue.landed(1)).method == "squash"
        await queue.idle()
        assert await branches(t) == ["main"]


async def test_a_deleted_branch_can_be_restored_and_its_stack_gets_a_new_base(tmp_path):
    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, DELETES)
        await t.propose("lower")
        await t.propose("upper", base="lower")
        head = await t.tip("lower")
        await t.land(1, "squash")
        assert await branches(t) == ["main", "upper"]
        upper = await t.bob.get("pulls/2")
        assert (upper["state"], upper["base"]["ref"]) == ("open", "main")
        await t.land(2)

        await (await visit(t, "bob", f"/{WEB}/pull/1")).press("Restore branch")
        assert await t.tip("lower") == head


@pytest.mark.parametrize("before", ["delete_merged", "delete"])
async def test_a_push_between_the_merge_and_the_deletion_is_kept(tmp_path, monkeypatch, before):
    pushed = []
    original = getattr(Branches, before)

    async def after_a_push(*arguments):
        pushed.append(await t.write("topic", "late", "1\n"))
        return await original(*arguments)

    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, DELETES)
        await t.propose("topic")
        monkeypatch.setattr(Branches, before, after_a_push)
        await t.land(1)
        assert [await t.tip("topic")] == pushed


async def test_a_branch_that_is_protected_or_still_needed_stays(tmp_path):
    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, DELETES)
        await t.protect(approvals=None)
        await t.site.edit({WEB: {"protect": {"refs/heads/develop": {}}}})
        await t.branch("stable")

        async def merge_as_admin(number):
            await t.ada("PUT", f"pulls/{number}/merge", {})

        await merge_as_admin(await t.propose("develop"))
        twice = await t.propose("twice")
        await t.open("twice", "stable")
        await merge_as_admin(twice)
        await merge_as_admin(await t.open("main", "stable"))
        await t.write("stable", "fix", "1\n")
        await t.branch("side")
        await t.write("side", "side", "1\n")
        await t.open("stable", "side")
        await merge_as_admin(await t.open("side", "stable"))
        assert await branches(t) == ["develop", "main", "side", "stable", "twice"]


async def test_a_token_deletes_no_branch_beyond_its_limit(tmp_path):
    async with team(tmp_path) as t:
        await t.ada("PATCH", REPOSITORY, DELETES)
        await t.propose("topic")
        await t.review(1)
        asked = {"for": "bob", "name": "merger", "may": "write", "refs": ["refs/heads/main"]}
        token = (await t.bob("POST", "/tokens", asked)).json["token"]
        await Api(t.site, token=token)("PUT", "pulls/1/merge", {})
        assert await branches(t) == ["main", "topic"]


async def test_a_hook_that_refuses_the_deletion_does_not_undo_the_merge(tmp_path):
    hook = tmp_path / "hook"
    hook.write_text(f"#!/bin/sh\n! grep ' 00* refs/heads/' >>{tmp_path}/refused\n")
    hook.chmod(0o755)
    async with team(tmp_path, pre_receive=hook) as t:
        await t.ada("PATCH", REPOSITORY, DELETES)
        await t.propose("topic")
        assert await t.land(1) == await t.tip()
        assert "refs/heads/topic" in (tmp_path / "refused").read_text()
        assert await branches(t) == ["main", "topic"]

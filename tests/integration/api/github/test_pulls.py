"""Pull requests through GitHub's API: their states, what an approval is worth, and what lands."""

import asyncio

import pytest

from node.protocol.model.metadata_refs import OPEN_PULLS_PREFIX, PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.records.pulls import edits, open_limits
from node.service.pulls.approvals import pushers
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.pulls import team, text

pytestmark = pytest.mark.usefixtures("unpaced_queries")


async def register_of(t):
    return await t.site.service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)


async def evidence_of(t, number):
    return (await t.site.service.pulls.reader.get(await register_of(t), number)).pull.evidence


async def test_an_approval_survives_what_leaves_the_result_alone_and_nothing_else(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic", "text", text(l5="ours"))
        assert "At least 1 approving review is required" in await t.refusal(number)
        await t.review(number)
        await t.land(await t.propose("other", "text", text(l35="theirs")))
        assert (await t.rita.get(f"pulls/{number}"))["mergeable_state"] == "clean"

        await t.carol("PUT", f"pulls/{number}/update-branch", {}, 202)
        assert (await t.rita.get(f"pulls/{number}"))["mergeable_state"] == "clean"
        await t.carol("PUT", f"pulls/{number}/update-branch", {}, 422)

        await t.write("topic", "text", text(l5=" ours", l35="theirs"))
        assert "the result has changed since carol approved" in await t.refusal(number)
        (unmet,) = (await t.rita.get(f"pulls/{number}"))["unmet_requirements"]
        assert unmet["kind"] == "approvals"

        await t.write("topic", "text", text(l5="ours", l35="theirs"))
        landed = (await t.merge(number, "squash"))["sha"]
        assert landed == await t.tip()
        assert "already merged" in await t.refusal(number)
        evidence = await evidence_of(t, number)
        assert evidence.approvers == ("carol",)
        assert evidence.merged_by == "bob/browser"


async def test_only_the_rights_at_the_merge_count_and_a_renamed_account_stays_itself(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        await t.review(number, by=t.bob, status=422)
        await t.review(number, by=t.rita, status=403)
        await t.review(number)
        await t.site.edit({"carol": {"disabled": True}})
        assert "carol is not an account that may write" in await t.refusal(number)
        await t.site.edit({"carol": {"disabled": None}})

        await t.site.edit({"leads": {"kind": "group", "members": {"dave": "read"}}})
        await t.protect(approvers=["leads"])
        assert "required from leads, and the pull request has 0" in await t.refusal(number)
        await t.write("topic", "more", "1\n", by=t.dave)
        await t.dave("PATCH", "/api/v3/admin/users/dave", {"login": "david"}, 403)
        await t.site.edit({"ada": {"admin": True}})
        await t.ada("PATCH", "/api/v3/admin/users/dave", {"login": "david"})
        await t.review(number, by=t.dave)
        assert "david has pushed to topic" in await t.refusal(number)

        await t.protect(skip_review=["bob"])
        await t.merge(number)
        assert (await evidence_of(t, number)).exempt


async def test_whoever_merged_another_base_into_the_branch_cannot_approve_that_code(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        await t.branch("side")
        await t.write("side", "unread", "1\n", by=t.carol)
        await t.carol("PATCH", f"pulls/{number}", {"base": "side"})
        await t.carol("PUT", f"pulls/{number}/update-branch", {}, 202)
        await t.carol("PATCH", f"pulls/{number}", {"base": "main"})
        await t.review(number)
        assert "carol has pushed to topic" in await t.refusal(number)


async def test_whoever_adds_commits_by_changing_the_base_cannot_approve_them(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("side")
        misplaced = await t.propose("misplaced", base="side")
        await t.write("side", "unread", "1\n", by=t.carol)
        stacked = await t.propose("stacked", base="side")
        for number in (misplaced, stacked):
            await t.carol("PATCH", f"pulls/{number}", {"base": "main"})
            await t.review(number)
        assert "has added commits by changing the base" in await t.refusal(stacked)
        await t.merge(misplaced)


async def stacked_on_carols_commit(t):
    """Bob's request into ``side`` has only his own change. Carol has approved nothing yet."""
    await t.branch("side")
    await t.write("side", "unread", "1\n", by=t.carol)
    return await t.propose("stacked", base="side")


async def test_nobody_lands_a_commit_alone_by_forcing_back_the_base_of_a_request(tmp_path):
    async with team(tmp_path) as t:
        number = await stacked_on_carols_commit(t)
        await t.carol("PATCH", "git/refs/heads/side", {"sha": await t.tip(), "force": True})
        await t.carol("PATCH", f"pulls/{number}", {"base": "main"})
        await t.review(number)
        await t.carol("POST", f"pulls/{number}/requested_reviewers", {"reviewers": ["ada"]}, 201)
        refusal = await t.carol("PUT", f"pulls/{number}/merge", {}, 405)
        assert "The base was changed without bob" in refusal.json["message"]

        await t.review(number, by=t.dave)
        await t.carol("PUT", f"pulls/{number}/merge", {}, 200)


@pytest.mark.long
async def test_the_author_confirms_an_automatic_new_base_by_asking_for_a_review(tmp_path):
    async with team(tmp_path) as t:
        number = await stacked_on_carols_commit(t)
        await t.carol("PATCH", "git/refs/heads/side", {"sha": await t.tip(), "force": True})
        await t.write("side", "harmless", "1\n")
        await t.review(await t.open("side"), by=t.dave)
        await t.merge(number + 1)
        await t.carol("DELETE", "git/refs/heads/side", None, 204)
        await t.review(number)
        await t.carol("PUT", f"pulls/{number}/merge", {}, 405)

        await t.bob("POST", f"pulls/{number}/requested_reviewers", {"reviewers": ["carol"]}, 201)
        await t.carol("PUT", f"pulls/{number}/merge", {}, 200)


async def test_a_review_of_an_object_that_is_no_commit_is_refused(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        head = await t.tip("topic")
        tag = await t.bob.create("tags", tag="v1", message="One", object=head, type="commit")
        await t.bob("POST", "git/refs", {"ref": "refs/tags/v1", "sha": tag})
        tree = (await t.bob.get(f"git/commits/{head}"))["tree"]["sha"]
        for oid in (tag, tree):
            await t.review(number, commit_id=oid, status=422)
        await t.land(number)


async def test_unknown_pushers_block_approvals_until_the_author_takes_the_branch_over(
    tmp_path, monkeypatch
):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        await t.write("topic", "more", "1\n", by=t.carol)
        await t.branch("later")
        monkeypatch.setattr(pushers, "CHANGES_MAX", 1)
        await t.review(number)
        assert "not known whether carol has pushed" in await t.refusal(number)
        for state in ("closed", "open"):
            await t.bob("PATCH", f"pulls/{number}", {"state": state})
        await t.merge(number)


async def test_a_veto_outlasts_pushes_until_an_admin_dismisses_it_with_a_reason(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic", draft=True)
        veto = await t.review(number, "REQUEST_CHANGES", by=t.dave)
        await t.write("topic", "more", "1\n")
        await t.review(number)
        refusal = await t.refusal(number)
        assert "still a draft" in refusal
        assert "Changes are requested by dave" in refusal

        path = f"pulls/{number}/reviews/{veto['id']}/dismissals"
        await t.bob("PUT", path, {"message": "Away"}, 403)
        await t.ada("PUT", path, {"message": " "}, 422)
        assert (await t.ada("PUT", path, {"message": "Away"})).json["state"] == "DISMISSED"
        assert [each["body"] for each in await t.rita.get(f"issues/{number}/comments")] == ["Away"]
        await t.bob("PATCH", f"pulls/{number}", {"draft": False})
        await t.merge(number, status=409, sha="1" * 40)
        await t.merge(number, status=422, sha="")
        await t.merge(number)


async def test_statuses_are_those_of_the_head_only_under_a_rule_with_approvals(tmp_path):
    async with team(tmp_path) as t:
        first = await t.propose("first")
        second = await t.propose("second")
        await t.protect(approvals=None, statuses=["ci"])
        assert "lacks required statuses: ci is missing" in await t.refusal(first)
        for branch in ("first", "second"):
            await t.bob("POST", f"statuses/{branch}", {"state": "success", "context": "ci"})
        assert "--approvals 0" in await t.refusal(first)
        assert (await t.merge(first, "rebase"))["sha"] == await t.tip("first")
        assert "--approvals 0" in await t.refusal(second, "rebase")

        await t.protect(approvals=0, strict=True)
        assert "must contain the tip of main" in await t.refusal(second)
        await t.protect(strict=False)
        await t.merge(second)
        (status,) = (await evidence_of(t, second)).statuses
        assert (status.context, status.state, status.reporter) == ("ci", "success", "bob")


@pytest.mark.long
async def test_deleted_reused_and_stacked_branches_leave_a_way_on(tmp_path):
    async with team(tmp_path) as t:
        lower = await t.propose("lower")
        upper = await t.propose("upper", base="lower")
        await t.bob("POST", "pulls", {"title": "Again", "head": "lower", "base": "main"}, 422)
        head = await t.tip("lower")
        await t.land(lower)
        await t.bob("DELETE", "git/refs/heads/lower")
        assert (await t.rita.get(f"pulls/{upper}"))["base"]["ref"] == "main"
        assert [each["number"] for each in await t.rita.get("pulls?base=main")] == [upper]
        assert [each["filename"] for each in await t.rita.get(f"pulls/{upper}/files")] == ["upper"]
        await t.bob("PATCH", f"pulls/{upper}", {"title": "Upper"})

        reused = await t.propose("lower", "again")
        assert (await t.rita.get(f"pulls/{lower}"))["head"]["sha"] == head
        await t.bob("PATCH", f"pulls/{lower}", {"state": "open"}, 422)
        await t.bob("DELETE", "git/refs/heads/lower")
        assert "push it again, or close" in await t.refusal(reused)
        await t.bob("PATCH", f"pulls/{reused}", {"state": "closed"})
        await t.bob("PATCH", f"pulls/{reused}", {"state": "open"}, 422)
        landed = await t.land(upper)
        assert [each["number"] for each in await t.rita.get(f"commits/{landed}/pulls")] == [upper]

        await t.branch("open")
        plain = await t.propose("plain", base="open")
        await t.bob("PATCH", "git/refs/heads/open", {"sha": await t.tip("plain")})
        assert "already has every commit" in await t.refusal(plain)


@pytest.mark.long
async def test_a_comment_follows_its_line_until_that_changes(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic", "text", text(l20="ours"))
        path = f"pulls/{number}/comments"
        for place in (
            {"line": 20},
            {"line": 20, "side": "LEFT"},
            {"line": 31, "start_line": 30},
            {"position": 5},
        ):
            await t.rita("POST", path, {"body": "Why?", "path": "text", **place}, 201)
        for place in ({"line": 41}, {"position": 99}, {"line": 1, "path": "other"}, {}):
            await t.rita("POST", path, {"body": "Why?", "path": "text", **place}, 422)

        async def lines():
            return [each.get("line") for each in await t.rita.get(path)]

        assert await lines() == [20, 20, 31, 20]
        assert (await t.rita.get(path))[0]["diff_hunk"].endswith("\n-line 20\n+ours")
        await t.write("topic", "text", text(l1="one\ntwo\nthree", l20="ours"))
        assert await lines() == [22, 20, 33, 22]
        await t.write("topic", "text", text(l20="mine", l30="line 30\nbetween"))
        assert await lines() == [None, 20, None, None]


async def test_a_deleted_text_is_unreachable_and_only_its_author_or_an_admin_removes_it(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic", body="hunter2")
        path = f"issues/{number}/comments"
        comment = (await t.rita("POST", path, {"body": "hunter2"}, 201)).json["id"]
        review = (await t.review(number, body="hunter2"))["id"]
        await t.bob("DELETE", f"issues/comments/{comment}", status=403)
        await t.ada("PATCH", f"issues/comments/{comment}", {"body": "Mine now"}, 403)
        await t.ada("PUT", f"pulls/{number}/reviews/{review}", {"body": "Mine now"}, 403)
        await t.ada("DELETE", f"pulls/comments/{comment}", status=404)

        async def stored():
            folder = await t.site.service.contents.folder(await register_of(t))
            tips = [ref.oid for ref in (await register_of(t)).refs.values()]
            return git("log", "--format=%B", *tips, cwd=folder.path)

        assert (await stored()).count(b"hunter2") == 3
        await t.ada("DELETE", f"issues/comments/{comment}", status=204)
        await t.ada("PUT", f"pulls/{number}/reviews/{review}", {"body": ""})
        await t.ada("PATCH", f"pulls/{number}", {"body": None})
        assert b"hunter2" not in await stored()
        await t.merge(number)


async def test_input_beyond_a_limit_is_refused_and_writes_nothing(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        await t.branch("second", "topic")
        await t.rita("POST", f"issues/{number}/comments", {"body": "First"}, 201)
        monkeypatch.setattr(edits, "COMMENTS_MAX", 1)
        monkeypatch.setattr(open_limits, "OPEN_MAX", 1)
        before = (await register_of(t)).position
        new = {"title": "Second", "head": "second", "base": "main"}
        for path, body in (
            ("pulls", new),
            ("pulls", new | {"title": "x" * 257}),
            ("pulls", new | {"title": "two\nlines"}),
            ("pulls", new | {"head": "stranger:second"}),
            ("pulls", new | {"head": "absent"}),
            ("pulls", new | {"labels": ["bug"]}),
            (f"issues/{number}/labels", ["bug"]),
            (f"issues/{number}/assignees", {"assignees": ["bob"]}),
            (f"issues/{number}/comments", {"body": "Second"}),
            (f"pulls/{number}/reviews", {"body": "Pending"}),
            (f"pulls/{number}/reviews", {"event": "APPROVE", "commit_id": "1" * 40}),
            (f"pulls/{number}/requested_reviewers", {"reviewers": ["stranger"]}),
            (f"pulls/{number}/requested_reviewers", {"team_reviewers": ["leads"]}),
        ):
            await t.carol("POST", path, body, 422)
        await t.rita("GET", f"pulls/{'9' * 30}", status=404)
        assert (await register_of(t)).position == before
        await t.review(number, body="")


async def test_lists_are_complete_and_closed_requests_need_no_further_refs(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("topic")
        await t.write("topic", "file", "1\n")
        for _ in range(4):
            await t.bob("PATCH", f"pulls/{await t.open('topic')}", {"state": "closed"})
        await t.open("topic")
        await t.bob("PATCH", "pulls/2", {"title": "Edited"})

        async def numbers(query):
            return [each["number"] for each in await t.rita.get(f"pulls?{query}")]

        assert await numbers("") == [5]
        assert await numbers("state=all&per_page=2&page=2") == [3, 2]
        assert await numbers("state=closed&direction=asc") == [1, 2, 3, 4]
        assert await numbers("state=all&sort=updated&direction=desc&per_page=2") == [2, 5]
        assert await numbers("state=all&head=acme:topic&per_page=1") == [5]
        assert await numbers("state=all&head=other:topic") == []
        link = (await t.rita("GET", "pulls?state=all&per_page=2")).headers["link"]
        assert 'page=3>; rel="last"' in link
        refs = (await register_of(t)).refs
        assert sum(ref.startswith(f"{PULLS_PREFIX}closed/") for ref in refs) == 1


async def test_requests_that_are_merged_at_once_through_three_nodes_all_land_once(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        root = await t.tip()
        numbers = [await t.propose(f"t{each}") for each in range(6)]
        apis = [t.at(node, "carol") for node in (A, B, C)] * 2
        await asyncio.gather(*(t.review(n, by=api) for n, api in zip(numbers, apis, strict=True)))
        merges = (
            api("PUT", f"pulls/{number}/merge", {"merge_method": "rebase"})
            for number, api in zip(numbers, apis, strict=True)
        )
        landed = {answer.json["sha"] for answer in await asyncio.gather(*merges)}
        compared = await t.rita.get(f"compare/{root}...main")
        assert {each["sha"] for each in compared["commits"]} == landed
        assert len(compared["files"]) == 6


async def test_an_abbreviated_id_does_not_tell_a_hidden_record_from_an_absent_commit(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("topic")
        refs = (await register_of(t)).refs
        record = next(ref.oid for name, ref in refs.items() if name.startswith(OPEN_PULLS_PREFIX))

        statuses = {
            "commits/{}": 422,
            "commits/{}~1": 422,
            "commits/{}/status": 404,
            "commits?sha={}": 404,
            "compare/main...{}": 404,
            "git/commits/{}": 404,
            "git/trees/{}": 404,
        }
        for path, status in statuses.items():
            absent = await t.rita("GET", path.format("1234567"), status=status)
            hidden = await t.rita("GET", path.format(record[:7]), status=status)
            assert hidden.json["message"].replace(record[:7], "1234567") == absent.json["message"]

        tip = await t.tip("topic")
        assert (await t.rita.get(f"commits/{tip[:7]}"))["sha"] == tip


async def test_an_empty_variable_selects_no_request(tmp_path):
    async with team(tmp_path) as t:
        await t.land(await t.propose("landed"))
        await t.propose("topic")
        for path in ("pulls?head=acme:", "pulls?head=refs/heads/", "commits//pulls"):
            assert await t.rita.get(path) == [], path
        assert len(await t.rita.get("pulls?head=acme:topic&base=refs/heads/main")) == 1


async def test_a_token_can_change_its_comment_after_its_repository_is_renamed(tmp_path):
    async with team(tmp_path) as t:
        service = t.site.service
        await t.propose("topic")
        await t.site.create("acme/other")
        await t.site.edit({WEB: {"public": True}})

        async def token_of(repository):
            wanted = TokenRequest(repository, "ci", "write", None, False)
            return Api(t.site, token=(await service.edits.create_token(OPERATOR, wanted)).secret)

        own = await token_of(WEB)
        namesake = await token_of("acme/other")
        comment = (await own("POST", "issues/1/comments", {"body": "Building"}, 201)).json["id"]
        names = RepositoryName.parse(WEB), RepositoryName.parse("acme/site")
        await service.names.rename(*names, by=OPERATOR)

        path = f"/api/v3/repos/acme/site/issues/comments/{comment}"
        await own("PATCH", path, {"body": "Built"})
        await namesake("PATCH", path, {"body": "Failed"}, 403)

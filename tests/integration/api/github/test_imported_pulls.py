"""Imported pull requests keep their content, are marked, and count for nothing."""

import asyncio

import pytest
from msgspec.structs import replace

from node.protocol.features import Feature
from node.records.pulls import imports
from node.records.pulls.source_pulls import Person
from node.service.pulls import imports as service_imports
from tests.integration.api.web.pull_helpers import browser, events
from tests.support.github import WEB, Api, validate
from tests.support.imported_pulls import (
    BOB,
    CAROL,
    GONE,
    HUNK,
    THEN_MS,
    Source,
    body_of,
    changed,
    comment,
    on_line,
    review,
    source_pull,
)
from tests.support.merge_queue import Queue
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

LOST = "1" * 40
DAVE = Person("dave", "dave")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


@pytest.fixture
def old(t):
    return Source(t)


async def version(t):
    return (await Queue(t).register()).position.version


async def texts(t, path):
    return [(each["user"]["login"], each["body"]) for each in await t.bob.get(path)]


async def squashed(t, old, number, **more):
    """Returns a pull request that was merged at the source, whose result main now has."""
    pull = old.pull(number, state="merged", has_branch=True, merged_by=CAROL, **more)
    landed = old.commit(content=f"{number}\n", message=f"Change (#{number})", onto=old.main)
    await t.protect(approvals=None)
    assert await old.push("refs/heads/main", by=t.ada) == ""
    await t.protect(approvals=1)
    old.main = landed
    return replace(pull, merge_commit=landed, closed_ms=THEN_MS + 60_000)


async def test_a_merged_pull_request_keeps_all_that_was_said_and_is_marked(t, old):
    pull = await squashed(
        t,
        old,
        12,
        author=GONE,
        body="For @dave",
        reviews=(review(2, "changes_requested", body="No."), review(5)),
        comments=(
            on_line(1, review="2", resolved_by=BOB),
            comment(3, "Because.", GONE, reply_to="1"),
            comment(4, "Thanks, @dave"),
        ),
    )
    refs = await old.clone.refs(t.ada)
    assert await old.send(pull, cursor=7) == ["created"]
    assert await old.clone.refs(t.ada) == refs

    shown = await t.rita.get("pulls/12")
    validate("PullRequest", shown)
    assert (shown["user"]["login"], shown["merged_by"]["login"]) == ("Zoe[imported]", "carol")
    assert (shown["created_at"], shown["merged_at"]) == (
        "2017-07-14T02:40:00Z",
        "2017-07-14T02:41:00Z",
    )
    assert (shown["head"]["sha"], shown["merge_commit_sha"]) == (pull.head_commit, old.main)
    assert (shown["imported"], shown["commits"], shown["review_decision"]) == (True, 1, None)
    reviews = await t.rita.get("pulls/12/reviews")
    assert [each["state"] for each in reviews] == ["CHANGES_REQUESTED", "APPROVED"]
    first, reply = await t.rita.get("pulls/12/comments")
    assert (first["line"], first["diff_hunk"]) == (1, HUNK)
    assert (first["pull_request_review_id"], reply["in_reply_to_id"]) == (
        reviews[0]["id"],
        first["id"],
    )
    said = [*reviews, first, reply, *await t.rita.get("issues/12/comments")]
    assert {(each["imported"], each["author_association"]) for each in said} == {(True, "NONE")}
    assert [each["number"] for each in await t.rita.get(f"commits/{old.main}/pulls")] == [12]
    fields = "imported reviews(first: 1) {nodes {imported}} comments(first: 1) {nodes {imported}}"
    query = f'{{repository(owner: "acme", name: "web") {{pullRequest(number: 12) {{{fields}}}}}}}'
    assert (await t.rita("POST", "/api/graphql", {"query": query})).body.count(b":true") == 3
    assert await t.propose("next") == 13

    rita = await browser(t, "rita")
    page = (await rita.get(f"/{WEB}/pull/12")).body.decode()
    assert ">Imported<" in page
    assert page.count(">imported<") == len(["description", *said, "resolution"])
    assert "author:dave" not in page
    assert "carol merged this pull request into main as" in await rita.reads(f"/{WEB}/pull/12")
    assert await events(rita, f"/{WEB}/pull/12") == []
    assert "Because." in await rita.reads(f"/{WEB}/pull/12/files")
    assert "Fix a typo" in await rita.reads(f"/{WEB}/pull/12/commits")
    assert "by imported pull request #12" in await rita.reads(f"/{WEB}/commit/{old.main}")
    assert f"/commit/{old.main}" in (await rita.get(f"/{WEB}/blame/main/typo")).body.decode()
    commit_page = (await rita.get(f"/{WEB}/commit/{old.main}")).body.decode()
    assert f'(<a href="/{WEB}/pull/12" rel="nofollow">#12</a>)' in commit_page
    for former, present in {
        "pulls/12": "pull/12",
        "issues/12": "pull/12",
        "pulls/12/files": "pull/12/files",
        "pulls/12/commits/": "pull/12/commits",
        f"pull/12/commits/{LOST}": f"pull/12/files?commit={LOST}",
    }.items():
        assert (await rita.get(f"/{WEB}/{former}")).headers["location"] == f"/{WEB}/{present}"
    await rita.reads(f"/{WEB}/issues/11", 404)

    rows = await report(t)
    assert rows
    assert not any(row["request"] for row in rows)
    before = await version(t)
    assert await old.send(pull, cursor=7) == ["unchanged"]
    assert await version(t) == before
    listed = {"versions": {"12": "1"}, "source": "old", "cursor": 7, "next": None}
    assert await t.ada.get("pulls/imported") == listed


async def report(t):
    first = f"/repos/{WEB}/reviews?branch=main"
    page = await t.ada.get(first)
    rows = page["rows"]
    while page["next"]:
        page = await t.ada.get(f"{first}&cursor={page['next']}")
        rows += page["rows"]
    return rows


@pytest.mark.parametrize("has_branch", [False, True])
async def test_an_open_one_needs_a_new_approval_by_somebody_uninvolved(t, old, has_branch):
    zoe = Api(t.site, token=(await t.site.account("zoe")).token)
    eve = Api(t.site, token=(await t.site.account("eve")).token)
    await t.site.edit({WEB: {"grants": {"zoe": "write", "eve": "write"}}})
    verdicts = review(1), review(2, "changes_requested", Person("eve", "eve"))
    pull = old.pull(3, has_branch=has_branch, pushers=(DAVE, GONE), reviews=verdicts)
    if has_branch:
        assert await old.push("refs/heads/topic-3", "imported-refs", by=t.ada) == ""
    assert await old.send(pull) == ["created"]

    shown = await t.bob.get("pulls/3")
    assert [each["kind"] for each in shown["unmet_requirements"]][:1] == ["approvals"]
    assert shown["updated_at"].startswith("2017")
    assert has_branch or shown["proposal"]["awaits_release"]
    states = [
        (each["state"], each["imported_state"]) for each in await t.bob.get("pulls/3/reviews")
    ]
    assert states == [("DISMISSED", "APPROVED"), ("DISMISSED", "CHANGES_REQUESTED")]
    await t.review(3, by=t.bob, status=422)
    for involved in (t.ada, t.dave, zoe):
        await t.review(3, by=involved)
    refusal = (await t.dave("PUT", "pulls/3/merge", {}, 405)).json["message"]
    assert "the pull request has 0" in refusal
    assert "zoe has the name of somebody who wrote this change" in refusal

    await t.review(3)
    await t.dave("PUT", "pulls/3/merge", {}, 405)
    await t.review(3, by=eve)
    await t.dave("PUT", "pulls/3/merge", {"merge_method": "squash"})
    (row,) = (each for each in await report(t) if each["request"])
    assert (row["finding"], row["approvers"]) == ("reviewed", ["carol", "eve"])
    assert "imported" in row["detail"]
    assert await old.send(changed(pull, state="closed")) == ["updated changed-here"]
    assert (await t.bob.get("pulls/3"))["merged"]


@pytest.mark.parametrize("has_branch", [False, True])
async def test_the_importer_can_approve_once_the_author_has_asked_for_a_review(t, old, has_branch):
    async def send(pull):
        if has_branch:
            tips = {"topic-1": pull.head_commit}
            known = await old.clone.branches(t.ada)
            assert await old.clone.push(t.ada, tips, known, options=["imported-refs"]) == ""
        await old.send(pull)
        await t.review(1, by=t.ada, commit_id=pull.head_commit)

    async def decision():
        return (await t.bob.get("pulls/1"))["review_decision"]

    pull = old.pull(1, has_branch=has_branch)
    await send(pull)
    await t.ada("POST", "pulls/1/requested_reviewers", {"reviewers": ["dave"]})
    assert "so bob must first ask for a review" in await t.refusal(1)
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
    assert await decision() == "approved"
    await send(changed(pull, head_commit=old.commit(content="more\n")))
    assert await decision() == "review_required"


@pytest.mark.parametrize("has_branch", [False, True])
async def test_the_author_s_request_for_a_review_does_not_cover_an_earlier_update(
    t, old, has_branch
):
    pull = old.pull(1, has_branch=has_branch)
    for each in (pull, changed(pull, head_commit=old.commit(content="swapped\n"))):
        if has_branch:
            tips = {"topic-1": each.head_commit}
            known = await old.clone.branches(t.ada)
            assert await old.clone.push(t.ada, tips, known, options=["imported-refs"]) == ""
        await old.send(each)
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
    await t.review(1, by=t.ada)
    assert "ada has pushed to" in await t.refusal(1)


@pytest.mark.parametrize("unmapped", [{"author": GONE}, {"pushers": (GONE,)}])
async def test_an_unmapped_contributor_cannot_be_the_only_approver(t, old, unmapped):
    """Zoe may be Carol here."""
    await old.send(old.pull(1, **unmapped))
    await t.review(1)
    for merger in (t.carol, t.dave):
        refusal = await merger("PUT", "pulls/1/merge", {}, 405)
        assert "Another approving review is required" in refusal.json["message"]
    await t.review(1, by=t.dave)
    await t.carol("PUT", "pulls/1/merge", {})


async def test_an_unmapped_author_cannot_be_the_only_code_owner_who_approves(t, old):
    await t.protect(approvals=None)
    await t.write("main", "CODEOWNERS", "* @carol @dave\n")
    await t.protect(approvals=1, code_owners=True)
    await old.send(old.pull(1, author=GONE))
    await t.review(1, by=t.bob)
    unmet = (await t.carol.get("pulls/1"))["unmet_requirements"]
    assert [each["kind"] for each in unmet] == ["approvals", "owners"]
    await t.review(1)
    await t.carol("PUT", "pulls/1/merge", {}, 405)
    await t.review(1, by=t.dave)
    await t.carol("PUT", "pulls/1/merge", {})


async def test_contributors_who_are_mapped_later_need_no_further_approval(t, old):
    pull = old.pull(1, author=GONE, pushers=(Person("David"),))
    await old.send(pull)
    await old.send(changed(pull, author=Person("Zoe", "bob"), pushers=(Person("David", "dave"),)))
    await t.review(1, by=t.dave)
    await t.carol("PUT", "pulls/1/merge", {}, 405)
    await t.review(1)
    await t.carol("PUT", "pulls/1/merge", {})


async def test_a_base_that_changes_while_it_is_closed_needs_the_author_s_consent(t, old):
    hidden = old.commit("hidden", onto=old.main)
    assert await old.push("refs/heads/lower", by=t.ada) == ""
    pull = source_pull(1, hidden, old.commit(), base="lower")
    closed = changed(pull, state="closed", base="main")
    for each in (pull, closed, changed(closed, state="open")):
        await old.send(each)
    await t.review(1, commit_id=pull.head_commit)
    refusal = await t.ada("PUT", "pulls/1/merge", {}, 405)
    assert "base was changed without bob" in refusal.json["message"]


async def test_a_merged_one_stays_merged(t, old):
    """It could otherwise get a new base, although somebody has read its former diff."""
    pull = old.pull(1, state="merged")
    await old.send(pull)
    assert await old.send(changed(pull, state="open")) == ["updated changed-here"]
    assert (await t.bob.get("pulls/1"))["merged"]


async def test_guests_see_the_commits_of_a_merged_proposal(t, old):
    await t.site.edit({WEB: {"public": True}})
    pull = replace(await squashed(t, old, 1), has_branch=False)
    await old.send(changed(pull, state="open"))
    await old.send(pull)
    shown = await Api(t.site).get("pulls/1/commits")
    assert [each["sha"] for each in shown] == [pull.head_commit]


async def test_an_imported_approval_is_not_shown_as_the_reason_for_a_merge_here(t, old):
    pull = old.pull(1)
    await old.send(pull)
    await t.review(1)
    await t.dave("PUT", "pulls/1/merge", {})
    await old.send(changed(pull, reviews=(review(1, author=DAVE),)))
    page = await (await browser(t, "rita")).reads(f"/{WEB}/pull/1")
    assert "dave approved (did not count)" in page


async def test_a_later_account_inherits_nothing_from_a_former_name(t, old):
    said = comment(1, "Ask @zoe", GONE), on_line(2, author=GONE)
    assert await old.send(old.pull(1, author=GONE, body="@zoe", comments=said)) == ["created"]
    t.tokens["zoe"] = (await t.site.account("zoe")).token
    await t.site.edit({WEB: {"grants": {"zoe": "read"}}})
    zoe = Api(t.site, token=t.tokens["zoe"])
    await zoe("PATCH", "issues/comments/1000001", {"body": "Mine"}, 403)
    await zoe("PATCH", "pulls/1", {"title": "Mine"}, 403)
    await t.bob("POST", "pulls/1/comments/1000002/replies", {"body": "So?"})
    assert "Change 1" not in await (await browser(t, "zoe")).reads("/-/pulls")
    assert (await zoe.get("pulls/search?q=author:zoe"))["items"] == []
    assert len((await zoe.get("pulls/search?q=author:Zoe%5Bimported%5D"))["items"]) == 1
    assert (await (await browser(t, "rita")).get(f"/{WEB}/pull/names?pull=1&q=")).json == ["bob"]

    await t.review(1)
    await t.review(1, by=t.dave)
    await t.merge(1, "squash")


async def test_an_update_brings_what_is_new_and_keeps_what_was_done_here(t, old):
    said = comment(1, "One"), comment(2, "Two"), comment(3, "Three", GONE), on_line(4)
    pull = old.pull(1, author=GONE, body="Old", comments=said)
    await old.send(pull)
    await t.bob("PATCH", "pulls/1", {"title": "Ours"})
    await t.carol("PATCH", "issues/comments/1000001", {"body": "Uno"})
    await t.ada("DELETE", "issues/comments/1000002")
    await t.bob("POST", "issues/1/comments", {"body": "Here"})

    mapped = Person("Zoe", "rita")
    said = (
        *(replace(each, body="Edited") for each in said[:2]),
        comment(3, "Drei", mapped),
        said[3],
        comment(5, "New"),
        comment(6, "Reply", reply_to="4"),
    )
    head = old.commit(content="more\n")
    pull = changed(pull, author=mapped, title="Theirs", body="New", comments=said, head_commit=head)
    assert await old.send(pull) == ["updated changed-here"]
    shown = await t.bob.get("pulls/1")
    assert (shown["title"], shown["body"], shown["head"]["sha"]) == ("Ours", "New", head)
    assert (shown["user"]["login"], shown["maintainer_can_modify"]) == ("rita", False)
    expected = [("carol", "Uno"), ("rita", "Drei"), ("bob", "Here"), ("carol", "New")]
    assert await texts(t, "issues/1/comments") == expected
    marks = [each["imported"] for each in await t.bob.get("issues/1/comments")]
    assert marks == [True, True, False, True]
    assert (await t.bob.get("pulls/1/comments"))[1]["in_reply_to_id"] == 1000004

    own = old.commit(content="own\n")
    assert await old.push("refs/pull/1/head") == ""
    pull = changed(pull, author=GONE, state="closed", comments=(comment(3, "Drei", GONE),))
    assert await old.send(pull) == ["updated changed-here"]
    shown = await t.bob.get("pulls/1")
    assert (shown["state"], shown["head"]["sha"], shown["user"]["login"]) == ("open", own, "rita")
    assert await texts(t, "issues/1/comments") == expected

    await t.ada("DELETE", "pulls/1")
    assert await old.send(changed(pull, state="open", comments=said)) == ["updated"]
    assert await texts(t, "issues/1/comments") == []


async def test_an_update_recognizes_a_pull_request_by_more_than_its_source_s_address(t, old):
    pull = old.pull(1, comments=(comment(1),))
    await old.send(pull)
    first = await t.bob.get("pulls/1")
    recreated = changed(pull, created_ms=THEN_MS + 1000)
    assert await old.send(recreated) == ["refused number-taken"]
    migrated = changed(pull, comments=(comment(2),))
    assert await old.send(migrated, source="other") == ["refused number-taken"]
    moved = changed(pull, comments=(comment(1, "Edited"),))
    assert await old.send(moved, source="other") == ["updated"]
    assert await texts(t, "issues/1/comments") == [("carol", "Edited")]
    assert (await t.bob.get("pulls/1"))["updated_at"] > first["updated_at"]


async def test_an_update_cannot_start_a_merge_that_somebody_has_asked_for(t, old):
    pull = old.pull(1)
    await old.send(pull)
    await t.dave("PUT", "pulls/1/auto_merge", {})
    moved = changed(pull, head_commit=old.commit(content="other\n"), comments=(comment(1),))
    assert await old.send(moved) == ["updated changed-here"]
    shown = await t.bob.get("pulls/1")
    assert (shown["head"]["sha"], shown["comments"]) == (pull.head_commit, 1)


async def test_each_flaw_holds_up_only_its_pull_request(t, old, monkeypatch):
    await t.propose("native")
    monkeypatch.setattr(imports, "OPEN_MAX", 4)
    many = tuple(comment(key) for key in range(1, 1003))
    pulls = [
        old.pull(1),
        old.pull(2, state="closed", title="a\n" * 200, body="b" * 70_000, comments=many),
        source_pull(3, old.main, LOST, comments=(on_line(1),)),
        source_pull(4, None, None, state="merged", has_branch=True, reviews=(review(1),)),
        old.pull(5, base="gone"),
        old.pull(6, has_branch=True),
        old.pull(7, has_branch=True, head="native"),
        old.pull(8, head="topic-6"),
        old.pull(9),
        old.pull(10, base="a..b"),
        source_pull(11, old.main, "2" * 64),
    ]
    assert await old.send(*pulls, pack=old.pack(pulls[:-1])) == [
        "refused number-taken",
        "created cut",
        "created commits-lost made-closed",
        "created commits-lost",
        "created base-lost",
        "created made-proposal",
        "created made-proposal",
        "created",
        "created made-closed",
        "refused invalid",
        "refused invalid",
    ]
    listed = await t.bob("GET", "pulls?state=all&per_page=3&page=2")
    assert [each["number"] for each in listed.json] == [6, 5, 4]
    assert 'page=3>; rel="last"' in listed.headers["link"]
    assert (await t.bob.get("pulls/2"))["comments"] == 1000
    assert (await t.bob.get("pulls/8"))["proposal"]["topic"] == "topic-6-8"

    bob = await browser(t, "bob")
    assert "shortened or left out" in await bob.reads(f"/{WEB}/pull/2")
    await t.site.edit({WEB: {"public": True}})
    for number in (3, 4, 5):
        await t.bob.get(f"pulls/{number}")
        await t.bob.get(f"pulls/{number}/comments")
        for tab in ("", "/files", "/commits"):
            await bob.reads(f"/{WEB}/pull/{number}{tab}")
            await t.site.stranger().reads(f"/{WEB}/pull/{number}{tab}")
    await bob.reads(f"/{WEB}/pulls?state=all")
    await t.bob("PATCH", "pulls/5", {"base": "main"})
    await t.bob("PATCH", "pulls/9", {"state": "open"})
    await Api(t.site)("GET", f"commits/{pulls[4].head_commit}", status=422)
    await t.bob("GET", "commits/refs/pull/4/head", status=422)
    query = '{repository(owner: "acme", name: "web") {pullRequest(number: 4) {mergedBy {login}}}}'
    answer = await t.bob("POST", "/api/graphql", {"query": query})
    assert answer.json == {"data": {"repository": {"pullRequest": {"mergedBy": None}}}}

    monkeypatch.setattr(service_imports, "INDEXED_MAX", 3)
    closed = (old.pull(number, state="closed") for number in (12, 40))
    assert await old.send(*closed) == ["refused no-room", "created"]


async def test_a_guest_sees_nothing_of_an_unmerged_proposal_s_commits(t, old):
    await t.site.edit({WEB: {"public": True}})
    pulls = old.pull(1, comments=(on_line(1),)), old.pull(2, state="closed", has_branch=True)
    await old.send(*pulls)
    guest = Api(t.site)
    await guest("GET", f"commits/{pulls[0].head_commit}", status=422)
    await guest("GET", f"commits/{pulls[1].head_commit}")
    await guest("GET", "pulls/imported", status=401)
    excerpt = b'<pre class="diff"'
    assert excerpt in (await (await browser(t, "rita")).get(f"/{WEB}/pull/1")).body
    assert excerpt not in (await t.site.stranger().get(f"/{WEB}/pull/1")).body


async def test_a_bad_batch_writes_nothing(t, old, monkeypatch):
    pull = old.pull(1)
    before = await version(t)
    await t.bob("POST", "pulls/imported", body_of([pull]), 403)
    for body in (b"", b"{}", b"\xff\n", body_of([pull, pull]), body_of([pull], b"PACK!" * 9)):
        await t.ada("POST", "pulls/imported", body, 422)
    await t.ada("POST", "pulls/imported", b" " * (9 << 20), 413)
    await t.site.edit({WEB: {"archived": True}})
    await t.ada("POST", "pulls/imported", body_of([pull]), 403)
    await t.site.edit({WEB: {"archived": False}})
    monkeypatch.setattr(Feature.IMPORTED_PULLS, "level", 99)
    await t.ada("POST", "pulls/imported", body_of([pull]), 422)
    await t.ada("GET", "pulls/imported", status=422)
    assert await version(t) == before


async def test_batches_and_new_pull_requests_at_once_share_no_number(t, old):
    await t.ada("PUT", "pulls/last_number", {"number": 5})
    pulls = [old.pull(number) for number in (1, 2, 4)]
    *outcomes, number = await asyncio.gather(old.send(*pulls), old.send(*pulls), t.propose("new"))
    assert sorted(outcomes) == [["created"] * 3, ["unchanged"] * 3]
    assert number == 6
    assert [each["number"] for each in await t.bob.get("pulls?state=all")] == [6, 4, 2, 1]

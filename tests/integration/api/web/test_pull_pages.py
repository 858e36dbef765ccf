"""A team lists, opens and discusses pull requests without scripts."""

import re

import pytest

from api.web.pulls import choices, listing, texts
from node.protocol.model.names import RepositoryName
from node.service.pulls import search
from node.service.workers.html import proposals
from tests.support.github import WEB
from tests.support.in_process.garbage import SOON, short_delays  # noqa: F401
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team, text
from tests.support.waiting import until

PULL = f"/{WEB}/pull/1"
SCRIPT = '</textarea>"><script>alert(1)</script>'


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def listed(t, query="", name="carol"):
    page = await visit(t, name, f"/{WEB}/pulls{query}")
    return [int(each) for each in re.findall(r"#(\d+) by", page.words)]


async def test_a_request_is_opened_once_with_the_base_that_was_compared(t, monkeypatch):
    main = await t.tip()
    first = await t.site.commit(WEB, {"a": "1\n"}, "Add a\n\nIt is\nneeded.", "lower", onto=main)
    await t.site.commit(WEB, {"b": "1\n"}, "Add b", "fix-the#b", onto=first)

    page = await visit(t, "bob", f"/{WEB}/pull/new/lower")
    assert (page.fields["title"], page.fields["body"]) == ("Add a", "It is\nneeded.")
    page = await visit(t, "bob", f"/{WEB}/pull/new?head=fix-the%23b&base=main")
    page = await visit(t, "bob", (await page.visitor.get(page.address)).headers["location"])
    assert page.fields["title"] == "Fix the#b"
    assert "2 commits" in page.words
    assert "2 files" in page.words

    page.fields |= {"base": "lower", "title": SCRIPT, "body": SCRIPT, "is-draft": "yes"}
    page = await page.press("Compare")
    assert "1 file," in page.words
    assert f'href="/{WEB}/pull/new/lower...fix-the%23b?w=1' in page.html
    for _ in range(2):
        opened = await page.press("Create pull request")
        assert opened.address == PULL
    assert "<script>alert" not in opened.html + page.html
    (pull,) = await t.bob.get("pulls")
    stored = pull["title"], pull["body"], pull["base"]["ref"], pull["draft"]
    assert stored == (SCRIPT, SCRIPT, "lower", True)
    answer = await page.visitor.get(f"/{WEB}/pull/new/fix-the%23b")
    assert answer.headers["location"] == PULL

    page.type("title", "Once more")
    refused = await page.press("Create pull request")
    assert "already have pull request #1" in refused.words
    assert (refused.status, refused.fields["body"]) == (422, SCRIPT)

    for name, address, says in (
        ("bob", "main", "There is nothing to merge"),
        ("bob", "absent", "There is no branch absent"),
        ("rita", "lower", "git push origin HEAD:refs/for/"),
    ):
        page = await visit(t, name, f"/{WEB}/pull/new/{address}")
        assert says in page.words
        assert "Create pull request" not in page.labels
    monkeypatch.setattr(choices, "BRANCHES_MAX", 2)
    page = await visit(t, "bob", f"/{WEB}/pull/new/lower")
    assert "<select" not in page.html
    assert page.fields["base"] == "main"


@pytest.mark.long
async def test_the_list_filters_and_shows_what_is_true_of_reviews(t, monkeypatch):
    monkeypatch.setattr("api.web.pulls.quick_commits.JUDGING_S", 600.0)
    for name in ("approved", "vetoed", "changed", "closed", "merged"):
        await t.propose(name)
    await t.propose("drafted", draft=True)
    await t.review(1)
    await t.review(2, "REQUEST_CHANGES")
    await t.review(3)
    await t.write("changed", "more", "1\n")
    await t.bob("PATCH", "pulls/4", {"state": "closed"})
    await t.land(5)
    await t.bob("POST", "pulls/6/requested_reviewers", {"reviewers": ["carol"]})
    await t.bob("POST", "statuses/vetoed", {"state": "failure"})

    with monkeypatch.context() as hurried:
        hurried.setattr("api.web.pulls.quick_commits.JUDGING_S", 0)
        assert "Approved" not in (await visit(t, "carol", f"/{WEB}/pulls?check=1")).words
    page = await visit(t, "carol", f"/{WEB}/pulls?check=1")
    assert "Open 4 Closed 2 All 6" in page.words
    rows = dict(row.split(" ", 1) for row in page.words.split(" Add ")[1:])
    assert rows["approved"].endswith("✓ Approved")
    assert rows["vetoed"].endswith("✗ Changes requested")
    assert rows["vetoed"].startswith("✗")
    assert rows["changed"].endswith("! Approval does not count")
    assert rows["drafted"].startswith("Draft")
    for query, numbers in {
        "state=closed": [5, 4],
        "q=is:pr+is:merged": [5],
        "q=is:closed+is:unmerged": [4],
        "q=review-requested:@me": [6],
        "q=reviewed-by:carol+author:BOB+VETO": [2],
        "q=head:changed+base:main": [3],
        "q=author:carol": [],
        "state=odd&q=%233&skip=x": [3],
    }.items():
        assert await listed(t, f"?{query}") == numbers, query

    assert "Cannot search for odd:term" in (await visit(t, "bob", f"/{WEB}/pulls?q=odd:term")).words
    monkeypatch.setattr(listing, "SHOWN", 2)
    monkeypatch.setattr(search, "SCANNED_MAX", 4)
    monkeypatch.setattr(search, "SCANNED_AT_ONCE", 2)
    page = await visit(t, "carol", f"/{WEB}/pulls?state=all")
    assert re.findall(r"#(\d) by", (await page.press("Next →")).words) == ["4", "3"]
    page = await visit(t, "carol", f"/{WEB}/pulls?state=all&q=approved")
    assert "The next page continues the search" in page.words
    assert "#1 by" in (await page.press("Next →")).words


async def test_people_comment_and_change_only_their_own_words(t):
    await t.propose("topic", "text", text(l5="five"), body="# Why\nBecause")
    page = await visit(t, "rita", PULL)
    assert not {"Edit", "Close pull request", "Request review"} & set(page.labels)
    page.type("body", f"# Why\n**One**\ntwo {SCRIPT}")
    for _ in range(2):
        after = await page.press("Comment")
    assert after.html.count("<strong>One</strong><br>") == 1
    assert "<script>alert" not in after.html
    on_line = {"path": "text", "line": 5, "body": "On a line"}
    review = await t.review(1, "REQUEST_CHANGES", comments=[on_line])

    page = await visit(t, "carol", PULL)
    assert re.search("Because.*One.*requested changes.*Read it.*five.*On a line", page.words)
    ids = re.findall(r' id="([^"]+)"', page.html)
    assert len(ids) == len(set(ids))
    linked = [review, *await t.bob.get("pulls/1/comments"), *await t.bob.get("issues/1/comments")]
    assert {each["html_url"].partition("#")[2] for each in linked} <= set(ids)

    for index, says in ((1, "A summary"), (2, "A remark")):
        editing = await page.press("Edit", index)
        editing.type("body", says)
        page = await editing.press("Save")
        assert says in page.words
    theirs = await visit(t, "carol", f"{PULL}/comments/{linked[2]['id']}")
    assert not {"Save", "Delete comment"} & set(theirs.labels)
    forged = await theirs.visitor.post(theirs.address, theirs.fields | {"do": "delete"})
    assert forged.status == 403

    page = await visit(t, "ada", PULL)
    for _ in range(3):
        deleting = await page.press("Delete text")
        await deleting.press("Delete comment")
        page = await deleting.press("Delete comment")
    assert not re.search("One|A summary|A remark", page.words)
    assert "carol ✗ requested changes" in page.words
    assert (await visit(t, "ada", deleting.address)).status == 404

    await t.site.edit({WEB: {"public": True}})
    guest = await visit(t, "", PULL)
    assert "Sign in to comment" in guest.words
    assert "<form" not in guest.html.partition("<main")[2].partition("</main>")[0]
    await t.site.edit({WEB: {"archived": True}})
    assert "is archived" in (await visit(t, "bob", PULL)).words


async def test_an_edit_keeps_what_others_have_changed_meanwhile(t):
    await t.branch("stable")
    await t.propose("topic", body="Old\r\ntext")
    page = await (await visit(t, "bob", PULL)).press("Edit")
    await t.dave("PATCH", "pulls/1", {"body": "New text", "base": "stable"})
    page.type("title", " ")
    page = await page.press("Save")
    assert (page.status, page.fields["body"]) == (422, "New text")
    page.type("title", "Better")
    page = await page.press("Save")
    assert re.search("Better #1 .* into stable .* New text", page.words)

    page = await page.press("Edit")
    page.type("base", "main")
    page = await page.press("Save")
    page.type("body", "Not now.")
    page = await page.press("Close pull request")
    assert re.search("Closed .* into main .* Not now. Closed without a merge", page.words)
    page = await page.press("Delete branch")
    page.type("body", "Again.")
    assert "Again. Not ready to merge" in (await page.press("Restore branch and reopen")).words


async def test_a_new_comment_renders_only_itself(t, monkeypatch):
    await t.propose("topic", body="The description")
    jobs = []
    run_job = texts.run_job

    async def watched(req, job_of, *more):
        jobs.append([body for _, body in job_of.keywords["texts"]])
        return await run_job(req, job_of, *more)

    monkeypatch.setattr(texts, "run_job", watched)
    texts._rendered.clear()
    await t.bob("POST", "issues/1/comments", {"body": "First"})
    page = await visit(t, "bob", PULL)
    page.type("body", "Second")
    await page.press("Comment")
    await visit(t, "carol", PULL)
    assert jobs == [["The description", "First"], ["Second"]]


async def test_a_footnote_leads_to_its_own_text(t):
    await t.propose("topic", body="Why?[^1]\n\n[^1]: Because.")
    html = (await visit(t, "carol", PULL)).html
    assert 'href="#md-0-fn1"' in html
    assert 'id="md-0-fn1"' in html


async def test_commits_are_listed_oldest_first(t):
    onto = await t.tip()
    more = b"".join(
        b"commit refs/heads/topic\ncommitter A <a@b> 1700000000 +0000\ndata 8\nStep %03d\n" % each
        for each in range(1, proposals.SHOWN + 2)
    )
    await t.site.commit(WEB, {"a": "1\n"}, "Step 000", "topic", onto=onto, more=more)
    await t.open("topic")
    page = await visit(t, "rita", f"{PULL}/commits")
    steps = re.findall(r"Step (\d+)", page.words + (await page.press("Newer →")).words)
    assert list(map(int, steps)) == list(range(proposals.SHOWN + 2))


async def test_a_cluster_without_accounts_has_requests_too(tmp_path):
    async with site(tmp_path, access="open") as here:
        first = await here.create(WEB, {"a": "1\n"})
        await here.commit(WEB, {"b": "1\n"}, branch="topic", onto=first)
        page = await FormPage.open(here.stranger(), f"/{WEB}/pull/new/topic")
        page = await page.press("Create pull request")
        page.type("body", "Fine")
        page = await (await page.press("Comment")).press("Edit", 1)
        page = await page.press("Delete comment")
        for label in ("Delete comment", "Merge pull request", "Delete branch"):
            page = await page.press(label)
        assert "The branch topic was deleted" in page.words
        assert "Closed 1" in await here.stranger().reads(f"/{WEB}/pulls")


async def test_a_request_outlasts_its_commits(tmp_path):
    async with team(tmp_path, **SOON) as t:
        heads = []
        for name in ("landed", "dropped"):
            await t.propose(name, body="*Still* here")
            heads.append((await t.tip(name)).encode())
        await t.land(1, "squash")
        await t.bob("PATCH", "pulls/2", {"state": "closed"})
        for name in ("landed", "dropped"):
            await t.bob("DELETE", f"git/refs/heads/{name}")
        replica = await t.site.cluster[A].replica(RepositoryName.parse(WEB))
        await replica.write_out()
        await t.ada("POST", f"/repos/{WEB}/sweep", {"commits": [each.decode() for each in heads]})

        def is_swept():
            folder = t.site.cluster[A].store.path(WEB)
            left = git("cat-file", "--batch-all-objects", "--batch-check", cwd=folder)
            return not replica.register.marked_packs and not any(each in left for each in heads)

        await until(is_swept, 60, every_s=0.1)
        assert "have landed. " in (await visit(t, "bob", f"{PULL}/commits")).words
        page = await visit(t, "bob", f"/{WEB}/pull/2")
        assert "<em>Still</em> here" in page.html
        assert (await page.press("Commits1")).words.endswith("or only members may read them.")

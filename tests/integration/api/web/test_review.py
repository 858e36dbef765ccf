"""A reviewer uses the Files tab without scripts."""

from unittest.mock import patch

import pytest

from node.common.ports.errors import Busy
from node.protocol.model.names import RepositoryName
from node.service.workers.html.diffs import reading
from node.service.workers.pulls.commits import WorkerCommits
from tests.support.github import WEB
from tests.support.in_process.garbage import SOON, short_delays  # noqa: F401
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import words
from tests.support.page_forms import visit
from tests.support.pulls import team, text
from tests.support.waiting import until

FILES = f"/{WEB}/pull/1/files"
SINCE = "Show the changes since your review"
SCRIPT = "</textarea><script>alert(1)</script>"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": None}})
        made.main = await made.tip()
        yield made


async def propose(t, files):
    """The operator pushes, so that everybody but Bob may approve."""
    head = await t.site.commit(WEB, files, branch="topic", onto=t.main)
    await t.open("topic")
    return head


async def files_of(t, name="carol", query=""):
    return await visit(t, name, FILES + query)


async def draft(page, line, body, index=0):
    before = set(page.fields)
    page = await page.press(f"Comment on {line}", index)
    (name,) = (each for each in page.fields.keys() - before if each.startswith("body:"))
    page.type(name, body)
    return page


async def comments(t):
    found = await t.bob.get("pulls/1/comments")
    return [(each["path"], each["side"], each["line"], each["body"]) for each in found]


async def test_several_comments_go_with_one_verdict_and_outlast_a_push(t):
    odd = "a b:%41&<i>.txt"
    first = await propose(t, {"text": text(l5="five"), odd: "one\n"})
    page = await draft(await files_of(t), "line 5", SCRIPT)
    page = await draft(page, "removed line 5", "\nWhy?")
    page = await draft(page, "line 1", "Odd.")
    page = await draft(page, "line 6", "Never mind.")
    assert "<script>alert" not in page.html
    page = await page.press("Discard", -1)
    assert await comments(t) == []

    second = await t.site.commit(WEB, {"text": "top\n" + text(l5="five")}, branch="topic")
    page = await page.press("Ignore whitespace")
    assert f"not the present diff of the pull request, but that of {first[:7]}" in page.words
    page = await page.press("Show the present diff")
    assert f"Pending comment on text, line 5 of {first[:7]}" in page.words
    page = await draft(page, "line 1", "Top.", -1)
    page.type("body", "Some remarks.")
    for _ in range(2):
        await page.press("Request changes")

    (review,) = await t.bob.get("pulls/1/reviews")
    assert (review["state"], review["commit_id"]) == ("CHANGES_REQUESTED", second)
    assert sorted(await comments(t)) == [
        (odd, "RIGHT", 1, "Odd."),
        ("text", "LEFT", 5, "\nWhy?"),
        ("text", "RIGHT", 1, "Top."),
        ("text", "RIGHT", 6, SCRIPT),
    ]
    page = await files_of(t)
    assert "five Line 6 carol" in page.words
    assert "<script>alert" not in page.html


async def test_an_approval_is_of_the_diff_that_the_page_has_shown(t):
    await t.protect(approvals=1)
    first = await propose(t, {"text": text(l5="five")})
    page = await files_of(t)
    await t.site.commit(WEB, {"unseen": "x\n"}, branch="topic")
    await page.press("Approve")
    assert f"has changed since carol approved {first[:12]}" in await t.refusal(1)

    page = await files_of(t)
    await t.branch("other")
    await t.bob("PATCH", "pulls/1", {"base": "other"})
    page.type("body", "Fine.")
    page = await page.press("Approve")
    assert "the base was changed to other" in page.words
    assert page.fields["body"] == "Fine."

    page.fields["head"] = ""
    assert (await page.press("Approve")).status >= 400
    assert len(await t.bob.get("pulls/1/reviews")) == 1


async def test_threads_are_answered_and_resolved_and_stay_readable(t):
    await propose(t, {"text": text(l5="five")})
    page = await (await draft(await files_of(t, "rita"), "line 5", "A word?")).press("Send it now")
    assert "Approve" not in page.labels
    assert "Resolve" in page.labels

    page = await draft(await files_of(t, "bob"), "line 4", "For later.")
    page.type("body-reply-", "Yes.")
    page = await page.press("Resolve")
    assert "Resolved by bob" in page.words
    assert [body for *_, body in await comments(t)] == ["A word?", "Yes."]
    assert [each for name, each in page.fields.items() if "body" in name and each] == ["For later."]

    page.type("body-reply-", "One more.")
    page = await page.press("Comment")
    assert "Your review was sent. Your replies were not" in page.words
    page = await page.press("Unresolve")
    assert "Resolved" not in page.words
    assert len(await comments(t)) == 4

    await t.site.commit(WEB, {"text": text(l5="5")}, branch="topic")
    page = await files_of(t)
    assert "text, line 5 · Outdated line 3 line 4 line 5 five rita" in page.words

    page.type("body-reply-", "Too late.")
    await t.site.edit({WEB: {"archived": True}})
    page = await page.press("Reply", -1)
    assert page.status == 403
    assert "Too late." in page.fields.values()


@pytest.mark.long
async def test_after_a_rebase_only_the_changes_since_the_review_are_shown(t):
    await propose(t, {"text": text(l5="five"), "dropped": "x\n", "same": "kept\n"})
    page = await files_of(t)
    await page.press("Approve")
    assert SINCE not in (await files_of(t)).labels

    main = await t.site.commit(WEB, {"text": text(l20="base"), "other": "theirs\n"})
    files = {"text": text(l5="five", l20="base", l35="new"), "same": "kept\n"}
    await t.site.commit(WEB, files, branch="topic", onto=main)
    page = await (await files_of(t)).press(SINCE)
    assert "2 files, +1 −2" in page.words
    assert "what was already there at the earlier review" in page.words
    # The old side is no commit, and the request no longer has the dropped file.
    lines = [each for each in page.labels if each.startswith("Comment on")]
    assert lines == [f"Comment on line {line}" for line in range(32, 39)]
    await (await draft(page, "line 35", "New?")).press("Send it now")
    assert await comments(t) == [("text", "RIGHT", 35, "New?")]

    main = await t.site.commit(WEB, {"text": text(l5="theirs")})
    files = {"text": text(l5="ours"), "same": "kept\n", "dropped": "x\n"}
    await t.site.commit(WEB, files, branch="topic", onto=main)
    page = await (await files_of(t)).press(SINCE)
    assert "conflict with the base in text, so all changes are shown there" in page.words
    assert "1 file, +1 −1" in page.words
    assert "line 4 theirs ours line 6" in page.words


async def test_what_a_page_leaves_out_is_named_before_the_verdict(t):
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 1\n"
    files = {"blob": b"\0\1", "long": "x\n" * (reading.FOLDED_ABOVE + 1), b"\xff": "x\n"}
    await propose(t, files | {"large": pointer})

    def omitted(page):
        return page.words.partition("leaves out:")[2].partition("Approve")[0]

    assert "binary files: blob" in omitted(await files_of(t))
    assert "in LFS: large" in omitted(await files_of(t))
    assert "until you expand them: long" in omitted(await files_of(t))
    assert "whitespace" in omitted(await files_of(t, query="?w=1"))
    assert "all other files" in omitted(await files_of(t, query="?file=1"))
    assert "the whole diff" in omitted(await files_of(t, query="?file=99"))
    assert "the whole diff" in omitted(await files_of(t, query=f"?fork={t.main}&head={'1' * 40}"))

    head = await t.site.commit(WEB, {"long": "x\n" * (reading.BATCH_LINES + 1)}, branch="topic")
    page = await files_of(t)
    assert '<p class="warn" id="unshown">' in page.html
    await t.site.commit(WEB, {"added meanwhile": "x\n"}, branch="topic")
    page = await page.press("Show the changes")
    assert "added meanwhile" not in page.words
    assert page.fields["head"] == head


async def test_a_guest_reads_the_diff_without_any_control_and_also_after_the_merge(t):
    await t.site.edit({WEB: {"public": True}})
    await propose(t, {"text": text(l5="five")})
    await t.carol("POST", "pulls/1/comments", {"path": "text", "line": 5, "body": "*Why?*"})
    answer = await t.site.stranger().get(FILES)
    assert b"<em>Why?</em>" in answer.body
    assert "Sign in to review" in words(answer)
    assert b"<textarea" not in answer.body
    assert b'name="at"' not in answer.body

    await t.merge(1, "squash")
    await t.bob("DELETE", "git/refs/heads/topic")
    assert "five Line 5 carol" in await t.site.stranger().reads(FILES)


@pytest.mark.long
async def test_the_page_says_that_a_reviewed_commit_is_gone(tmp_path):
    async with team(tmp_path, **SOON) as t:
        t.main = await t.tip()
        first = await propose(t, {"text": text(l5="five")})
        await (await draft(await files_of(t), "line 5", "Why?")).press("Approve")
        await t.site.commit(WEB, {"text": text(l5="5")}, branch="topic", onto=t.main)
        replica = await t.site.cluster[A].replica(RepositoryName.parse(WEB))
        await replica.write_out()
        await t.ada("POST", f"/repos/{WEB}/sweep", {"now": True})

        def is_swept():
            folder = t.site.cluster[A].store.path(WEB)
            listed = git("cat-file", "--batch-all-objects", "--batch-check", cwd=folder)
            return not replica.register.marked_packs and first.encode() not in listed

        await until(is_swept, 60, every_s=0.1)

        page = await (await files_of(t)).press(SINCE)
        assert "The commit that was reviewed is gone. This is the whole diff." in page.words
        assert "Outdated line 3 line 4 line 5 five carol" in page.words


@pytest.mark.long
async def test_a_diff_against_one_of_several_merge_bases_says_so_until_an_update(t):
    ours = await propose(t, {"ours": "1\n"})
    theirs = await t.site.commit(WEB, {"theirs": "1\n"})
    await t.bob("POST", "merges", {"base": "main", "head": ours})
    await t.bob("POST", "merges", {"base": "topic", "head": theirs})
    await t.write("topic", "more", "1\n")
    assert "other merge bases" in (await files_of(t)).words

    page = await visit(t, "bob", f"/{WEB}/pull/1")
    assert "several merge bases" in page.words
    await page.press("Update branch")
    assert "other merge bases" not in (await files_of(t)).words


async def test_a_diff_says_so_if_its_merge_bases_could_not_be_checked(t):
    await propose(t, {"ours": "1\n"})
    with patch.object(WorkerCommits, "compare", side_effect=Busy("all workers are busy")):
        assert "the check for other merge bases, which has failed" in (await files_of(t)).words

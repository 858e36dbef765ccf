"""Comments on ranges of lines, and their suggestions, without scripts."""

import asyncio
import json
import random
import re
from base64 import b64decode
from html import unescape

import pytest

from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text
from tests.support.saved_files import FORMS, random_edits, random_lines

PULL = f"/{WEB}/pull/1"
FILES = f"{PULL}/files"
APPLY = "Apply suggestion"
APPLY_SELECTED = "Apply the selected suggestions"
CHANGED = text(l5="five", l6="six", l30="thirty")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        made.main = await made.tip()
        yield made


async def propose(t, files=None):
    await t.site.commit(WEB, files or {"text": CHANGED}, branch="topic", onto=t.main)
    await t.open("topic")


def block(*lines):
    return "````suggestion\n" + "".join(f"{line}\n" for line in lines) + "````"


async def suggest(t, first, last, body, path="text", by=None, **more):
    place = {"path": path, "start_line": first, "line": last, "start_side": "RIGHT"} | more
    return (await (by or t.carol)("POST", "pulls/1/comments", {"body": body, **place}, 201)).json


async def content(t, path="text"):
    return b64decode((await t.bob.get(f"contents/{path}?ref=topic"))["content"])


async def apply_all(page):
    page.fields |= {name: "yes" for name in page.fields if name.startswith("apply-")}
    return await page.press(APPLY_SELECTED)


def shown_lines(page):
    """Returns the old and the new lines of each suggestion's diff, by its comment."""
    found = {}
    pattern = r'id="discussion_r(\d+)".*?class="suggestion".*?<pre[^>]*>(.*?)</pre>'
    for comment, diff in re.findall(pattern, page.html, re.DOTALL):
        rows = re.findall(r"<(ins|del|span)\b[^>]*>(.*?)\n</\1>", diff, re.DOTALL)
        rows = [(tag, unescape(re.sub("<[^>]*>", "", html))) for tag, html in rows]
        found[int(comment)] = [
            [line for tag, line in rows if tag != other] for other in ("ins", "del")
        ]
    return found


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (2, 3, 4))])
async def test_applying_suggestions_gives_exactly_the_shown_text(t, seed):
    """Between the comments and the commit, a push moves their lines down."""
    chance = random.Random(seed)
    forms = {f"file-{at}": FORMS[4 * at + (at + seed) % 4] for at in range(len(FORMS) // 4)}
    lines = {path: ["the top", *random_lines(chance, form)] for path, form in forms.items()}
    await propose(t, {path: form.saved(lines[path]) for path, form in forms.items()})
    places = [
        (path, first, last, new)
        for path, form in forms.items()
        for first, last, new in random_edits(chance, form, lines[path])
        if first > 1
    ]
    comments = [
        {"path": path, "start_line": first, "line": last, "body": f"So:\r\n{block(*new)}"}
        for path, first, last, new in places
    ]
    await t.review(1, "COMMENT", comments=comments)
    ids = [each["id"] for each in await t.bob.get("pulls/1/comments?per_page=100")]
    moved = {path: ["the top", "a new line", *each[1:]] for path, each in lines.items()}
    await t.site.commit(WEB, {path: forms[path].saved(moved[path]) for path in forms}, "M", "topic")

    page = await visit(t, "bob", FILES)
    shown = shown_lines(page)
    edits = {path: [] for path in forms}
    for comment, (path, first, last, new) in zip(ids, places, strict=True):
        assert shown[comment] == [lines[path][first - 1 : last], new]
        edits[path].append((first + 1, last + 1, shown[comment][1]))
    page = await apply_all(page)
    assert page.status == 200, page.words
    for path, form in forms.items():
        assert await content(t, path) == form.after(moved[path], edits[path]), form


async def test_a_range_is_commented_previewed_and_applied_without_a_script(t):
    await propose(t)
    page = await (await visit(t, "carol", FILES)).press("Comment on line 7")
    page.type("start:", "2")
    page.type("body:", "Shorter?")
    page = await page.press("Suggest a change")
    (name,) = (each for each in page.fields if each.startswith("body:"))
    quoted = "".join(CHANGED.splitlines(keepends=True)[1:7])
    assert page.fields[name] == f"Shorter?\n```suggestion\n{quoted}```\n"

    page.type(name, "**Shorter?**\n```suggestion\nshort\n```")
    preview = await page.press("Preview")
    assert "<strong>Shorter?</strong>" in preview.html
    assert "Suggested change line 2 line 3 line 4 five six line 7 short" in preview.words
    assert await t.bob.get("pulls/1/comments") == []
    await page.press("Comment")
    (comment,) = await t.bob.get("pulls/1/comments")
    assert (comment["start_line"], comment["line"], comment["start_side"]) == (2, 7, "RIGHT")
    assert "\n line 2\n" in comment["diff_hunk"]

    assert APPLY not in (await visit(t, "rita", PULL)).labels
    page = await visit(t, "bob", PULL)
    assert "lines 2 to 7" in page.words
    before = await t.tip("topic")
    for _ in range(2):
        after = await page.press(APPLY)
    assert "Resolved by bob" in after.words
    assert (await content(t)).decode() == CHANGED.replace(quoted, "short\n")
    commit = await t.bob.get("commits/topic")
    assert [each["sha"] for each in commit["parents"]] == [before]
    assert commit["commit"]["author"]["name"] == "bob"
    assert commit["commit"]["message"].endswith("Co-authored-by: carol <carol@gitquorum.invalid>")
    await t.review(1, commit_id=commit["sha"])
    await t.merge(1)


async def test_one_commit_credits_each_author_and_is_a_push_by_whoever_applies_it(t):
    await propose(t)
    await t.review(1, by=t.dave)
    await suggest(t, 5, 6, block("5", "6"))
    await suggest(t, 30, 30, block("thirty", "and more"), by=t.rita)
    await suggest(t, 1, 1, block(), by=t.bob)
    page = await visit(t, "carol", FILES)
    assert "your approval will not count" in page.words
    page.type("body", "Not sent yet.")
    page = await apply_all(page)
    assert page.fields["body"] == "Not sent yet."

    expected = text(l5="5", l6="6", l30="thirty\nand more").removeprefix("line 1\n")
    assert (await content(t)).decode() == expected
    message = (await t.bob.get("commits/topic"))["commit"]["message"]
    assert message.startswith("Apply 3 suggestions")
    assert re.findall(r"Co-authored-by: (\w+)", message) == ["rita", "bob"]
    await t.review(1, commit_id=await t.tip("topic"))
    refusal = await t.refusal(1)
    assert "carol has pushed to topic" in refusal
    assert "has changed since dave approved" in refusal


@pytest.mark.long
async def test_a_suggestion_is_refused_if_anything_has_changed_since_it_was_shown(t):
    await propose(t)
    comment = await suggest(t, 5, 6, block("five", "six", "more"))

    async def refusal(page, press=APPLY):
        before = await t.tip("topic")
        page = await (apply_all(page) if press == APPLY_SELECTED else page.press(press))
        assert 400 <= page.status < 500
        assert await t.tip("topic") == before
        return page.words

    page = await visit(t, "bob", FILES)
    await t.carol("PATCH", f"pulls/comments/{comment['id']}", {"body": block("five", "six", "7")})
    assert "the comment was edited" in await refusal(page)

    page = await visit(t, "bob", FILES)
    await (await visit(t, "dave", PULL)).press(APPLY)
    assert "may have been applied already" in await refusal(page)

    await suggest(t, 2, 3, block("a"))
    await suggest(t, 3, 4, block("b"))
    page = await visit(t, "bob", FILES)
    assert "on the same line" in await refusal(page, APPLY_SELECTED)

    await t.site.edit({WEB: {"protect": {"refs/heads/topic": {"push": ["admin"]}}}})
    assert "The push to refs/heads/topic is refused" in await refusal(page)

    await t.write("topic", "text", CHANGED.replace("line 3\n", "line 3 \n"), by=t.ada)
    assert "lines 2 to 3 have changed" in await refusal(page)
    page = await visit(t, "bob", PULL)
    assert "Its lines have changed" in page.words
    assert APPLY not in page.labels


async def test_only_a_block_that_is_shown_on_the_branchs_lines_can_be_applied(t):
    await propose(t, {"text": CHANGED, "old": "Grüße aus München\n".encode("latin-1")})
    imitation = "<!--suggestion YQo=-->b<!--/suggestion-->"
    for body in (
        f"<!--\n{block('hidden')}\n-->",
        "> ```suggestion\n> quoted\n> ```",
        f'{imitation} <b title="{imitation}">c</b> <b title="<!--suggestion-->">d</b>',
    ):
        await suggest(t, 5, 5, body)
    await suggest(t, 5, 5, block("left"), side="LEFT", start_side="LEFT")
    await suggest(t, 1, 1, block("a → b"), path="old")
    await t.carol("POST", "issues/1/comments", {"body": block("nowhere")}, 201)
    page = await visit(t, "bob", PULL)
    assert APPLY not in page.labels
    assert page.words.count("Suggested change") == 1
    assert "its encoding is windows-1252, which has no '→'" in page.words
    assert "nowhere" in page.words

    await suggest(t, 5, 5, f"<details>\n\n{block('a\u202eb\u200b')}\n\n</details>")
    page = await visit(t, "bob", PULL)
    assert r"</details></div>" in page.html.partition(r"a\u202eb\u200b")[0]


async def test_a_line_with_a_carriage_return_is_not_quoted_as_two(t):
    await propose(t, {"text": text(l5="one\rline")})
    page = await (await visit(t, "carol", FILES)).press("Comment on line 5")
    page.type("body:", "Shorter?")
    page = await page.press("Suggest a change")
    assert "line 5 contains a carriage return" in page.words
    assert "Shorter?" in page.fields.values()


async def test_a_guest_gets_no_lines_of_a_commit_that_was_removed(t):
    await t.site.edit({WEB: {"public": True}})
    await propose(t, {"text": text(l5="SECRET")})
    removed = await t.tip("topic")
    await suggest(t, 5, 5, block("better"))
    assert "SECRET" in (await visit(t, None, PULL)).words
    await t.site.commit(WEB, {"text": text(l5="five")}, branch="topic", onto=t.main)
    assert "SECRET" in (await visit(t, "rita", PULL)).words

    guest = await t.site.account("gus")
    name = f"body:{t.main}:{removed}:RIGHT:5:text"
    for answer in (
        await guest.get(PULL),
        await guest.get(FILES),
        await guest.get(f"/{WEB}/pull/quote?suggest={name}"),
        await guest.post(FILES, {"preview": name, name: block("x")}),
    ):
        assert answer.status == 200
        assert b"SECRET" not in answer.body


async def test_locks_and_automatic_merges_treat_it_as_any_other_push(t):
    await propose(t)
    await suggest(t, 5, 5, block("5"))
    await t.bob("PUT", "pulls/1/auto_merge", {})
    pull = await t.bob.get("pulls/1")
    assert pull["auto_merge"]
    lock = json.dumps({"path": "text"}).encode()
    locks = f"/{WEB}.git/info/lfs/locks"
    await t.ada("POST", locks, lock, 201, content_type="application/vnd.git-lfs+json")
    assert "ada has locked text" in (await (await visit(t, "dave", PULL)).press(APPLY)).words

    await (await visit(t, "ada", PULL)).press(APPLY)
    await t.review(1)
    async with asyncio.timeout(30):
        while pull["auto_merge"]:
            await asyncio.sleep(0.05)
            pull = await t.bob.get("pulls/1")
    assert pull["state"] == "open"

"""The ways to read a diff, without scripts: batches, commits, layouts, the filter and images."""

import re

import pytest

from node.service.workers.html.diffs import reading
from tests.support.diff_pages import DiffPage
from tests.support.github import WEB
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team, text

FILES = f"/{WEB}/pull/1/files"
MOVED = "def total(items):\n    return sum(item.price for item in items)\n"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": None}})
        yield made


async def propose(t, *commits):
    """Returns the addresses of the pull request, its comparison, and its last commit."""
    for number, files in enumerate(commits):
        onto = {} if number else {"onto": await t.tip()}
        await t.site.commit(WEB, files, f"Step {number + 1}\n\nBecause.", branch="topic", **onto)
    await t.open("topic")
    return FILES, f"/{WEB}/compare/main...topic", f"/{WEB}/commit/topic"


def with_lines(page):
    return [path for path, lines in DiffPage(page.html).files.items() if lines]


async def test_every_page_with_a_diff_expands_filters_and_remembers_its_layout(t):
    for address in await propose(t, {"text": text(l5="five"), "docs/new.md": "New\n"}):
        page = await visit(t, "carol", address)
        assert "line 40" not in page.words
        assert "line 39 line 40" in (await page.press("Expand all")).words

        page = await FormPage.open(page.visitor, f"{address}?filter=DOCS")
        assert re.findall(r'data-file="([^"]+)"[^>]* hidden', page.html) == ["text"]

        answer = await page.visitor.get(f"{address}?w=1&layout=split")
        assert answer.headers["location"] == f"{address}?w=1"
        page.visitor.cookie += "; " + answer.headers["set-cookie"].partition(";")[0]
        page = await FormPage.open(page.visitor, address)
        assert re.findall(r'<pre class="(diff.*?)"', page.html) == ["diff", "diff split"]


async def test_a_large_diff_comes_in_batches_and_finds_moves_between_them(t):
    await t.site.commit(WEB, {"a": MOVED + text()})
    many = {f"m{number:02}": "x\n" for number in range(reading.BATCH_FILES)}
    long = {"long": "y\n" * (reading.BATCH_LINES + 1)}
    await propose(t, {"a": text(), **long, **many, "z": MOVED})
    await t.carol("POST", "pulls/1/comments", {"path": "z", "line": 2, "body": "Moved?"})

    page = await visit(t, "carol", FILES)
    assert with_lines(page) == ["a", *list(many)[:-1], "z"]
    assert DiffPage(page.html).lines("z") == []
    assert "Moved?" in page.words
    assert "has not loaded, 3 of the files" in page.words
    assert with_lines(await page.press("Show the changes", 0)) == ["long", "z"]

    page = await page.press("Moved to z, line 1")
    shown = DiffPage(page.html)
    assert [line.is_moved for line in shown.lines("z")] == [True, True]
    assert shown.files["z"][-1].startswith("thread-")
    assert "Moved from a, line 1" in page.labels


async def test_a_reviewer_steps_through_the_commits_and_comments_there(t):
    first = {"text": text(l5="five"), "scratch": "x\n"}
    await propose(t, first, {"text": "top\n" + text(l5="5"), "scratch": None})
    page = await (await visit(t, "carol", f"/{WEB}/pull/1/commits")).press("Step 2")
    assert "Commit 2 of 2" in page.words
    assert "Because." in page.words
    assert "leaves out: all other commits" in page.words

    async def draft(page, line, body):
        page = await page.press(f"Comment on {line}", -1)
        empty = (name for name, typed in page.fields.items() if "body:" in name and not typed)
        page.type(next(empty), body)
        return page

    page = await draft(page, "removed line 5", "Why not five?")
    page = await draft(await page.press("Previous commit"), "line 6", "And this?")
    await page.press("Approve")

    (review,) = await t.bob.get("pulls/1/reviews")
    assert review["commit_id"] == await t.tip("topic")
    page = await visit(t, "bob", FILES)
    assert "line 6 Line 7 carol" in page.words
    assert "text, old line 5 · Outdated" in page.words
    page = await page.press("First commit")
    assert "Why not five?" not in page.words
    assert "line 4 five Old line 5 carol" in (await page.press("Next commit")).words
    assert "not among the newest" in (await visit(t, "bob", f"{FILES}?commit={'1' * 40}")).words


async def test_a_comment_on_a_long_range_expands_only_its_end(t):
    await propose(t, {"text": text(l1="one")})
    comment = {"path": "text", "start_line": 1, "line": 40, "body": "All of it."}
    await t.carol("POST", "pulls/1/comments", comment)
    assert "line 4 13 unchanged lines line 18" in (await visit(t, "bob", FILES)).words


async def test_an_image_is_shown_before_and_after(t):
    async def pictures(page):
        return [
            (await page.visitor.get(src)).body for src in re.findall('<img src="(.*?)"', page.html)
        ]

    await t.site.commit(WEB, {"a b.png": b"\0old"})
    for address in await propose(t, {"a b.png": b"\0new", "added.gif": b"\0gif"}):
        assert await pictures(await visit(t, "carol", address)) == [b"\0old", b"\0new", b"\0gif"]

    review = await t.review(1)
    await t.site.commit(WEB, {"a b.png": b"\0newer"}, branch="topic")
    page = await visit(t, "carol", f"{FILES}?since={review['id']}")
    assert await pictures(page) == [b"\0new", b"\0newer"]


async def test_expansions_beyond_a_file_or_of_nonsense_show_no_wrong_line(t):
    await propose(t, {"text": text(l5="five")})
    visitor = (await visit(t, "carol", FILES)).visitor
    lines = f"/{WEB}/lines/topic:text?file=1&expand=1.1-999999999"
    assert (await visitor.get(f"{lines}&gaps=39.39.999999999")).body.count(b"data-n") == 2
    assert (await visitor.get(f"{lines}&gaps=0.0.5_x_1.99.5")).body == b"<pre></pre>"
    assert (await visitor.get(f"/{WEB}/lines/topic:absent")).status == 404
    assert "five" in await visitor.reads(f"{FILES}?expanded=9.1-2_1.9-3_x&start=99")


async def test_lines_that_a_script_inserts_have_no_submit_buttons(t):
    await propose(t, {"text": text(l5="five")})
    visitor = (await visit(t, "carol", FILES)).visitor

    async def submitting(address):
        html = (await visitor.get(address)).body.decode()
        lines = "".join(re.findall("<pre.*?</pre>", html, re.DOTALL))
        buttons = re.findall('<button[^>]* name="(at|expand)"([^>]*)>', lines)
        return {(name, 'type="button"' not in rest) for name, rest in buttons}

    assert await submitting(FILES) == {("at", True), ("expand", True)}
    expansion = f"/{WEB}/lines/topic:text?file=1&expand=1.9-10&gaps=9.9.32&comments=1"
    for address in (f"{FILES}?start=1&bare=1", expansion):
        assert await submitting(address) == {("at", False), ("expand", False)}

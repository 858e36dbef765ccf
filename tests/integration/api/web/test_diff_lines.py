"""In both layouts, and after any expansion, a diff has the lines and numbers of its two files, and
a comment lands on the line that was clicked."""

import random
import re
from urllib.parse import urlencode

import pytest

from tests.support.diff_pages import DiffPage
from tests.support.github import WEB
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team

FILES = f"/{WEB}/pull/1/files"
SIDES = ("LEFT", "RIGHT")
TEXTS = (
    "",
    "}",
    "    pass",
    "@@ -1 +1 @@",
    "\\ x",
    "-- a",
    "++ b",
    '"""',
    "<b>&amp;",
    "ä\tß",
    "a\r",
)
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 9))]


def random_versions(chance):
    """Returns the old and the new lines of a file."""

    def some(count):
        return [
            chance.choice(TEXTS) if chance.random() < 0.3 else f"value = {chance.random()}"
            for _ in range(count)
        ]

    old = [*some(chance.choice((0, 5, 60, 150))), "last"]
    new = list(old)
    for _ in range(chance.randint(1, 4)):
        at = chance.choice((0, len(new), chance.randint(0, len(new)), chance.randint(0, len(new))))
        cut = new[at : at + chance.randrange(4)]
        new[at : at + len(cut)] = some(chance.randrange(4))
        if chance.random() < 0.3:
            to = chance.randint(0, len(new))
            new[to:to] = cut
    new.insert(chance.randint(0, len(new)), f"edit = {chance.random()}")
    return old, new


def content(chance, lines):
    has_last_newline = not lines[-1] or chance.random() < 0.7
    return "\n".join(lines) + "\n" * has_last_newline


@pytest.fixture(params=SEEDS)
async def world(request, tmp_path):
    """Yields the team, the random numbers, and the lines of each file by side."""
    chance = random.Random(request.param)
    names = ("a.py", "b/c.txt", "b/d.c", "e.md")
    files = {name: dict(zip(SIDES, random_versions(chance), strict=True)) for name in names}
    files["new.py"] = {"LEFT": [], "RIGHT": ["one = 1", "two = 2"]}
    files["gone.py"] = {"LEFT": ["import gone"], "RIGHT": []}
    async with team(tmp_path) as t:
        await t.site.edit({WEB: {"protect": None}})
        old, new = (
            {
                name: content(chance, each[side]) if each[side] else None
                for name, each in files.items()
            }
            for side in SIDES
        )
        main = await t.site.commit(WEB, old)
        await t.site.commit(WEB, new, branch="topic", onto=main)
        await t.open("topic")
        yield t, chance, files


def check_lines(html, files):
    """Each line of each side is either shown, with its text, or in exactly one gap."""
    page = DiffPage(html)
    assert page.files.keys() == files.keys()
    for path, sides in files.items():
        for side, texts in sides.items():
            numbers = []
            for line in page.lines(path):
                numbers += line.hidden(side)
                if number := line.number(side):
                    numbers.append(number)
                    assert line.text == texts[number - 1], (path, side, number)
            assert numbers == list(range(1, len(texts) + 1)), (path, side)
    return page


def expanders(page):
    lines = (line for path in page.files for line in page.lines(path))
    return [button for line in lines for button in line.buttons if button["name"] == "expand"]


async def press(page, name, value):
    (control, *_) = (c for c in page.controls if (c.get("name"), c.get("value")) == (name, value))
    same = [each for each in page.controls if each["label"] == control["label"]]
    return await page.press(control["label"], same.index(control))


def check_expanded(page, value):
    number, first, last = map(int, re.split("[.-]", value))
    path = list(page.files)[number - 1]
    assert {line.number("RIGHT") for line in page.lines(path)} >= set(range(first, last + 1))


async def expanded_as_by_a_script(visitor, html, value, layout):
    """Replaces the gap that has this button, as ``diff.js`` does."""
    number = value.partition(".")[0]
    gap = re.search(
        rf'<span class="gap" data-gap="([\d.]+)">[^\n]*value="{value}"[^\n]*\n</span>', html
    )
    address = re.search(rf'#file-{number}" data-lines="([^"]+)"', html)[1]
    query = {"file": number, "expand": value, "gaps": gap[1], "layout": layout, "comments": 1}
    answer = await visitor.get(f"{address}?{urlencode(query)}")
    lines = answer.body.decode().removeprefix("<pre>").removesuffix("</pre>")
    return html[: gap.start()] + lines + html[gap.end() :]


@pytest.mark.parametrize("layout", ["unified", "split"])
async def test_lines_numbers_and_comments_are_right_after_any_expansion(world, layout):
    t, chance, files = world
    page = await visit(t, "carol", FILES)
    page.visitor.cookie += f"; gitquorum-layout={layout}"
    page = await FormPage.open(page.visitor, FILES)
    assert ('class="diff split"' in page.html) == (layout == "split")
    assert expanders(check_lines(page.html, files))

    for _ in range(4):
        html = page.html
        for _ in range(chance.randrange(4)):
            if buttons := expanders(DiffPage(html)):
                value = chance.choice(buttons)["value"]
                html = await expanded_as_by_a_script(page.visitor, html, value, layout)
                check_expanded(check_lines(html, files), value)
                page = await press(page, "expand", value)
                assert _cells(check_lines(page.html, files)) == _cells(DiffPage(html))
        page = await _comment_somewhere(t, chance, page, files)

    # Each thread is below its line on a fresh page too, where nothing else is expanded.
    shown = check_lines((await FormPage.open(page.visitor, FILES)).html, files)
    for comment in await t.bob.get("pulls/1/comments"):
        above = shown.above(comment["path"], f"thread-{comment['id']}")
        assert comment["line"] in [line.number(comment["side"]) for line in above]


def _cells(page):
    lines = (line for path in page.files for line in page.lines(path))
    return [(line.attributes, [button["value"] for button in line.buttons]) for line in lines]


async def _comment_somewhere(t, chance, page, files):
    shown = DiffPage(page.html)
    path = chance.choice(list(files))
    line = chance.choice([each for each in shown.lines(path) if "id" in each.attributes])
    side = "LEFT" if line.tag == "del" else "RIGHT"
    number = line.number(side)
    before = set(page.fields)
    page = await press(page, "at", line.buttons[0]["value"])
    (name,) = (each for each in set(page.fields) - before if each.startswith("body:"))
    above = check_lines(page.html, files).above(path, name)
    assert line.attributes in [each.attributes for each in above]

    text = f"Why {chance.random()}?"
    page.type(name, text)
    page = await page.press("Send it now")
    (comment,) = (each for each in await t.bob.get("pulls/1/comments") if each["body"] == text)
    assert (comment["path"], comment["side"], comment["line"]) == (path, side, number)
    quoted = comment["diff_hunk"].rpartition("\n")[2][1:]
    assert quoted.removesuffix("\r") == line.text.removesuffix("\r")
    check_lines(page.html, files)
    return page

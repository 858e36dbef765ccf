"""A careful review in Chromium. ``python -m tests.browser.firefox`` tells the story in Firefox."""

import pytest
from playwright.sync_api import expect

from node.service.workers.html.diffs.reading import BATCH_FILES, BATCH_LINES, LATER_BATCH_FILES
from tests.browser import reading_story
from tests.browser.chromium import tab
from tests.browser.colleagues import REPOSITORY, colleagues
from tests.browser.examination import examine

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]


@pytest.fixture
def team(browser, scene, tmp_path):
    return colleagues(browser, scene, tmp_path)


def examine_and_widen(page):
    examine(page)
    page.emulate_media(color_scheme="light")
    page.set_viewport_size({"width": 1280, "height": 800})


def test_a_real_change_is_read_in_two_rounds(browser, scene, tmp_path):
    petra, rolf, work = reading_story.prepare(scene.cluster, tmp_path)
    with (
        tab(browser, scene.url, petra.cookie()) as author,
        tab(browser, scene.url, rolf.cookie()) as reviewer,
    ):
        reading_story.tell(
            reading_story.Story(petra, rolf, work, author, reviewer, examine_and_widen)
        )


def test_a_large_diff_loads_itself_and_keeps_threads_and_drafts_at_their_lines(team):
    files = {f"f{number:03}": "1\n2\n" for number in range(BATCH_FILES + LATER_BATCH_FILES + 1)}
    last = max(files)
    number, pull = team.propose("batches", files | {"long": "x\n" * (BATCH_LINES + 1)})
    comment = {"path": last, "line": 1, "body": "At the end."}
    team.call(team.pia, "POST", f"pulls/{number}/comments", comment)
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files")
        expect(page.locator(".deferred")).to_have_count(1)
        file = page.locator(f'[data-file="{last}"]')
        file.get_by_role("button", name="Comment on line 2").click()
        page.keyboard.type("A draft.")
        page.reload()
        expect(file.locator("pre + .thread + pre + .draft textarea")).to_have_value("A draft.")

        expect(page.locator("#unshown")).to_contain_text("1 of the files")
        page.locator(".tree a", has_text="long").click()
        expect(page.locator('[data-file="long"] ins')).to_have_count(BATCH_LINES + 1)
        expect(page.locator("#unshown")).to_be_hidden()

        page.goto(f"/{REPOSITORY}/compare/main...batches")
        expect(page.locator(f'[data-file="{last}"] ins')).to_have_count(2)


def test_a_diff_is_expanded_filtered_and_marked_without_a_script(team):
    lines = [f"line {number}\n" for number in range(1, 61)]
    old = {"plain": "".join(lines)}
    team.push("refs/heads/plain-base", old)
    new = {"plain": "".join(["first\n", *lines[1:]]), "other": "1\n"}
    number, pull = team.propose("plain", old, new, base="plain-base")
    with team.tab(team.rob, java_script_enabled=False) as page:
        page.goto(f"{pull}/files")
        page.get_by_role("link", name="Side by side").click()
        page.get_by_label("Filter the files").fill("plain")
        page.keyboard.press("Enter")
        expect(page.locator(".change:visible")).to_have_count(1)
        page.get_by_role("button", name="Show lines 5 to 24").click()
        page.get_by_role("button", name="Comment on line 24").click()
        page.locator("#typing").fill("Here.")
        page.get_by_role("button", name="Show lines 25 to 44").click()
        expect(page.locator(".split .twin")).to_have_count(43)
        page.get_by_role("button", name="Viewed").click()
        expect(page.locator(".progress")).to_contain_text("1 of 2 viewed")
        page.get_by_role("button", name="Approve").click()
        expect(page.get_by_text("Here.")).to_be_visible()
    (comment,) = team.call(team.pia, "GET", f"pulls/{number}/comments")
    assert (comment["path"], comment["line"]) == ("plain", 24)

"""The pages of a pull request hide no change, and lead on to the next step."""

import pytest
from playwright.sync_api import expect

from tests.browser.colleagues import REPOSITORY, colleagues, press
from tests.browser.examination import examine

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


@pytest.fixture(scope="module")
def team(browser, scene, tmp_path_factory):
    return colleagues(browser, scene, tmp_path_factory.mktemp("colleagues"))


@pytest.mark.long
def test_a_carriage_return_has_a_marker(team):
    _, pull = team.propose("cr", {"text": "one\r\ntwo\n", "new.sh": "#!/bin/sh\r\necho\n"})
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files")
        expect(page.locator(".diff ins")).to_have_text(["#!/bin/shCR", "echo", "oneCR"])
        expect(page.locator(".diff del")).to_have_text(["one"])
        expect(page.get_by_title("carriage return").first).to_be_visible()


@pytest.mark.long
@pytest.mark.parametrize("view", ["files", "blame"])
def test_the_page_of_a_file_shows_its_carriage_returns(team, view):
    team.push(f"refs/heads/{view}", {"one.sh": "#!/bin/sh\r\necho\n", "all.sh": "a\r\nb\r\n"})
    with team.tab(team.rob) as page:
        page.goto(f"/{REPOSITORY}/{view}/{view}:one.sh")
        expect(page.locator("#L1")).to_have_text("#!/bin/shCR")
        expect(page.get_by_title("carriage return")).to_be_visible()
        page.goto(f"/{REPOSITORY}/{view}/{view}:all.sh")
        expect(page.locator("main")).to_contain_text("2 lines, 6 bytes, CRLF")
        expect(page.get_by_title("carriage return")).to_have_count(0)


@pytest.mark.long
def test_a_stacked_pull_request_says_that_its_base_has_landed(team):
    team.push("refs/heads/trunk")
    lower, _ = team.propose("t1", {"t1": "1\n"}, base="trunk")
    _, pull = team.propose("t2", {"t1": "1\n"}, {"t2": "2\n"}, base="t1")
    with team.tab(team.pia) as page:
        page.goto(pull)
        expect(page.locator("#merge-state")).to_have_text("Ready to merge")
        team.call(team.pia, "PUT", f"pulls/{lower}/merge", {})
        page.goto(f"/{REPOSITORY}/pulls?q=t2")
        expect(page.locator(".pulls li")).to_contain_text("Its base has landed")
        page.goto(pull)
        expect(page.locator("#merge")).to_contain_text(f"#{lower} has merged t1 into trunk")
        expect(page.get_by_text("Ready to merge")).to_have_count(0)
        press(page, "Change the base to trunk")
        press(page, "Merge pull request")
    assert team.call(team.pia, "GET", "contents/t2?ref=trunk")["size"] == 2


@pytest.mark.long
def test_the_conversation_says_who_closed_reopened_force_pushed_or_changed_the_base(team):
    number, pull = team.propose("events", {"a": "1\n"})
    team.push("events", {"a": "1\n"}, {"a": "2\n"})
    team.call(team.rob, "PATCH", f"pulls/{number}", {"state": "closed"})
    team.call(team.pia, "POST", f"issues/{number}/comments", {"body": "Why?"})
    team.call(team.pia, "PATCH", f"pulls/{number}", {"state": "open"})
    team.push("events", {"a": "3\n"}, by=team.rob)
    team.push("refs/heads/release")
    team.call(team.pia, "PATCH", f"pulls/{number}", {"base": "release"})
    steps = [
        "pia opened",
        "rob closed this pull request",
        "Why?",
        "pia reopened this pull request",
        "rob force-pushed from",
        "pia changed the base from main to release",
    ]
    with team.tab(team.rob) as page:
        page.goto(pull)
        expect(page.locator(".conversation > .comment")).to_have_count(len(steps))
        expect(page.locator(".conversation > .comment")).to_contain_text(steps)
        expect(page.locator(".event time")).to_have_count(4)
        examine(page)


@pytest.mark.long
def test_a_pusher_is_warned_before_an_approval_and_is_not_asked_again(team):
    _, pull = team.propose("pusher", {"a": "1\n"})
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files")
        expect(page.get_by_text("will not count")).to_have_count(0)
        team.push("pusher", {"a": "1\n"}, {"a": "2\n"}, by=team.rob)
        page.reload()
        expect(page.locator("#review")).to_contain_text("will not count: rob has pushed to pusher")
        press(page, "Approve")
    with team.tab(team.pia) as page:
        page.goto(pull)
        expect(page.locator("#merge")).to_contain_text("does not count: rob has pushed")
        expect(page.get_by_role("button", name="Ask again")).to_have_count(0)


def test_the_lists_show_a_conflict(team):
    team.push("refs/heads/moved", {"text": "theirs\n"})
    team.propose("conflict", {"text": "ours\n"}, base="moved")
    with team.tab(team.pia) as page:
        for address in (f"/{REPOSITORY}/pulls?q=conflict", "/-/pulls"):
            page.goto(address)
            row = page.locator("li", has_text="Add conflict").last
            expect(row).to_contain_text("Has conflicts")


@pytest.mark.long
def test_a_file_that_is_too_large_has_its_name_its_limit_and_a_way_on(team):
    _, pull = team.propose("large", {"a.bin": b"\0", "lock": "x\n" * 20_000, "z": "last\n"})
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files")
        expect(page.locator("#file-1")).to_contain_text("binary")
        expect(page.locator("#file-2 .path")).to_have_text("lock")
        expect(page.locator("#file-2")).to_contain_text("at most 12,000 lines")
        expect(page.locator("#omitted")).to_contain_text("too large: lock")
        expect(page.locator(".diff ins")).to_have_text("last")


@pytest.mark.long
@pytest.mark.parametrize(
    "buttons", [["Restore branch and reopen"], ["Restore branch", "Reopen pull request"]]
)
def test_a_closed_pull_request_is_reopened_after_its_branch_was_deleted(team, buttons):
    number, pull = team.propose(f"gone-{len(buttons)}")
    with team.tab(team.pia) as page:
        page.goto(pull)
        for name in ("Close pull request", "Delete branch", *buttons):
            press(page, name)
        expect(page.locator("#merge-state")).to_have_text("Ready to merge")
    assert team.call(team.pia, "GET", f"pulls/{number}")["state"] == "open"

"""The pages say what a review, a comment on a line and a ``CODEOWNERS`` file really cover."""

import pytest
from playwright.sync_api import expect

from tests.browser.colleagues import colleagues, press
from tests.browser.examination import examine

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


@pytest.fixture
def people(browser, scene, tmp_path):
    return colleagues(browser, scene, tmp_path)


def lines(*without):
    return "".join(f"line {number}\n" for number in range(1, 31) if number not in without)


def test_a_comment_follows_its_removed_line_through_a_rename_and_a_rebase(people):
    start = {"old": lines()}
    people.push("refs/heads/trunk", start)
    change = {"old": None, "new": lines(10, 12)}
    number, address = people.propose("renamed", start, change, base="trunk")
    comment = {"path": "new", "side": "LEFT", "line": 10, "body": "Why remove this?"}
    people.call(people.rob, "POST", f"pulls/{number}/comments", comment)

    moved = {"old": lines(1, 2)}
    people.push("trunk", start, moved)
    people.push("renamed", start, moved, {"old": None, "new": lines(1, 2, 10, 12)})
    with people.tab(people.rob) as page:
        page.goto(f"{address}/files")
        thread = page.locator(".change .thread")
        expect(thread).to_contain_text("Why remove this?")
        page_text = page.locator(".change").inner_text()
        above, _, below = page_text.partition("Why remove this?")
        assert "line 10" in above
        assert "line 11" in below


def test_a_plain_comment_does_not_shorten_the_changes_since_a_verdict(people):
    commits = [{"first": "1\n"}, {"second": "2\n"}, {"third": "3\n"}]
    number, address = people.propose("since", commits[0])
    reviews = f"pulls/{number}/reviews"
    people.call(people.rob, "POST", reviews, {"event": "REQUEST_CHANGES", "body": "No."})
    people.push("since", *commits[:2])
    people.call(people.rob, "POST", reviews, {"event": "COMMENT", "body": "I will look later."})
    people.push("since", *commits)

    with people.tab(people.rob) as page:
        page.goto(f"{address}/files")
        page.get_by_role("link", name="Show the changes since your review").click()
        page.wait_for_url("**since=*")
        expect(page.locator(".change")).to_contain_text(["second", "third"])
        expect(page.locator(".change")).to_have_count(2)


@pytest.mark.long
def test_a_pull_request_names_the_unusable_lines_that_it_brings(people):
    files = {"CODEOWNERS": "/ok/ @rob\n(live|test)/.* @rob\n/db/ @nobody\n"}
    _, address = people.propose("owners", files | {".gitlab/CODEOWNERS": "* @rob\n"})
    with people.tab(people.rob) as page:
        for tab, part in ("/files", "main"), ("", "#merge"):
            page.goto(address + tab)
            shown = page.locator(part)
            expect(shown.get_by_text("looks like a regular expression")).to_be_visible()
            expect(shown).to_contain_text("Line 3 of CODEOWNERS: @nobody is not an account")
            expect(shown).to_contain_text(".gitlab/CODEOWNERS: the file has no effect")
            examine(page)
        page.get_by_role("link", name="Line 2 of CODEOWNERS").click()
        expect(page.locator("#L2")).to_contain_text("(live|test)")


def test_a_withdrawn_approval_is_called_so(people):
    number, address = people.propose("withdrawn")
    people.call(people.rob, "POST", f"pulls/{number}/reviews", {"event": "APPROVE", "body": "Ok."})
    with people.tab(people.rob) as page:
        page.goto(address)
        page.get_by_text("Withdraw your review").click()
        page.get_by_label("Reason").fill("I have missed something.")
        press(page, "Withdraw review")
    with people.tab(people.pia) as page:
        page.goto(address)
        expect(page.locator("#waiting")).to_contain_text("rob withdrew a review")
        expect(page.locator(".conversation")).to_contain_text("approved (withdrawn)")
        expect(page.locator("main")).not_to_contain_text("commented")
        expect(page.locator("main")).not_to_contain_text("dismissed")

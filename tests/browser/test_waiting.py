"""The script that fetches the header's count."""

import pytest
from playwright.sync_api import expect

from tests.browser.colleagues import colleagues, press
from tests.browser.examination import examine

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


@pytest.mark.long
def test_the_count_appears_after_the_page_and_follows_a_mark(browser, scene, tmp_path):
    team = colleagues(browser, scene, tmp_path)
    number, pull = team.propose("counted")
    with team.tab(team.rob) as page:
        # Other tests share this account.
        earlier = page.request.get("/-/pulls/count?now=1").json()["count"]
        team.call(team.pia, "POST", f"issues/{number}/comments", {"body": "What does @rob say?"})
        page.goto(pull)
        expect(page.locator("#count strong")).to_have_text(str(earlier + 1))
        examine(page)
        press(page, "Mark as done")
        expect(page.locator("#count strong")).to_have_text(str(earlier))
        expect(page.locator("#count")).to_be_visible(visible=earlier > 0)
        expect(page.locator("#waiting")).to_contain_text("Waiting for pia: nobody else is asked")

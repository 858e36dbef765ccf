"""Tests what the Back button shows, with the back/forward cache on."""

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import back, tab
from tests.support.cluster.people import History, Person, edit

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


def test_back_shows_a_private_file_only_while_the_reader_has_access(browser, scene, tmp_path):
    reader = Person.add(scene.cluster, "reader")
    scene.cluster.create("ada/plans")
    history = History()
    history.commit("Plan", {"plan.txt": "The secret plan\n"})
    scene.ada.push(history.write(tmp_path / "plans"), "ada/plans")
    edit(scene.cluster, {"ada/plans": {"grants": {"reader": "read"}}})

    with tab(browser, scene.url, reader.cookie()) as page:
        raw = page.request.get("/ada/plans/raw/main:plan.txt", headers={"accept": "text/html"})
        assert raw.headers["cache-control"] == "no-store"
        shown = page.goto("/ada/plans/files/main:plan.txt")
        assert shown.headers["cache-control"] == "no-store"
        page.goto("/-/help")
        assert back(page)
        expect(page.locator("main")).to_have_css("opacity", "1")
        expect(page.locator("main")).to_contain_text("The secret plan")

        page.goto("/-/help")
        edit(scene.cluster, {"ada/plans": {"grants": {"reader": None}}})
        back(page)
        expect(page.locator("main")).to_contain_text("This page does not exist")


def test_back_shows_no_private_page_after_signing_out(page, scene):
    # The other tests need the shared session.
    page.context.add_cookies([{"name": "gitquorum", "value": scene.ada.cookie(), "url": scene.url}])
    page.goto("/?q=empty")
    expect(page.locator("main")).to_contain_text("ada/empty")
    page.goto("/-/account")
    with page.expect_navigation():
        page.get_by_role("button", name="Sign out").click()
    back(page)
    expect(page.locator("main")).to_contain_text("Sign in to see this page")
    back(page)
    expect(page.locator("main")).to_contain_text("No matching repositories")

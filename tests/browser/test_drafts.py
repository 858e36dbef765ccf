"""The browser keeps a text until it is written, and no longer than its author is signed in."""

import pytest
from playwright.sync_api import expect

from node.cli.client.rest import request
from tests.browser.chromium import tab
from tests.support.cluster.people import History, Person

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]

PULL = "/dora/notes/pull/1"
STORED = "JSON.stringify({...localStorage})"


@pytest.fixture(scope="module")
def dora(scene, tmp_path_factory):
    person = Person.add(scene.cluster, "dora")
    scene.cluster.create("dora/notes")
    history = History()
    first = history.commit("Begin", {"a": "1\n"})
    history.commit("Go on", {"a": "2\n"}, branch="topic", onto=first)
    pushed = person.push(history.write(tmp_path_factory.mktemp("dora") / "notes"), "dora/notes")
    assert pushed.transaction
    body = {"title": "Go on", "head": "topic", "base": "main"}
    path = "/api/v3/repos/dora/notes/pulls"
    assert request(
        scene.url,
        "POST",
        path,
        body=body,
        headers={"Authorization": f"Bearer {person.token}"},
        timeout_s=60,
    ).ok
    return person


@pytest.mark.long
def test_a_draft_outlasts_a_lost_answer_and_is_written_once(browser, scene, dora):
    def lose_the_answer(route):
        assert route.fetch(max_redirects=0).status == 303
        page.context.clear_cookies(name="gitquorum-written")
        route.fulfill(status=502, body="Bad gateway")

    with tab(browser, scene.url, dora.cookie()) as page:
        box = page.get_by_label("Add a comment")
        send = page.get_by_role("button", name="Comment", exact=True)
        page.goto(PULL)
        box.fill("One\nand two")
        page.goto("/")
        page.goto(PULL)
        expect(box).to_have_value("One\nand two")

        page.route(f"**{PULL}", lose_the_answer, times=1)
        send.click()
        expect(page.get_by_text("Bad gateway")).to_be_visible()
        page.goto(PULL)
        expect(box).to_have_value("One\nand two")
        with page.expect_navigation():
            send.click()
        expect(page.locator(".prose", has_text="and two")).to_have_count(1)
        expect(box).to_have_value("")
        assert "and two" not in page.evaluate(STORED)


@pytest.mark.long
def test_a_draft_outlasts_its_session_but_not_a_sign_out_or_another_account(browser, scene, dora):
    def sign_in(cookie):
        page.context.add_cookies([{"name": "gitquorum", "value": cookie, "url": scene.url}])

    with tab(browser, scene.url, dora.cookie()) as page:
        page.goto(PULL)
        page.get_by_label("Add a comment").fill("\nPrivate")
        page.context.clear_cookies()
        page.get_by_role("button", name="Comment", exact=True).click()
        expect(page.get_by_label("Your text")).to_have_value("\nPrivate")
        assert "Private" in page.evaluate(STORED)
        sign_in(dora.cookie())
        page.get_by_role("button", name="Send again").click()
        expect(page.locator(".prose", has_text="Private")).to_have_count(1)
        expect(page.get_by_label("Add a comment")).to_have_value("")

        page.get_by_label("Add a comment").fill("Secret")
        sign_in(scene.session)
        page.goto("/")
        assert "Secret" not in page.evaluate(STORED)

        sign_in(dora.cookie())
        page.goto(PULL)
        page.get_by_label("Add a comment").fill("Secret")
        page.goto("/-/account")
        assert "Secret" in page.evaluate(STORED)
        with page.expect_navigation():
            page.get_by_role("button", name="Sign out").click()
        assert "Secret" not in page.evaluate(STORED)

"""A reviewer uses the Files tab with its script, and axe examines each state."""

import pytest
from playwright.sync_api import expect

from node.cli.client.rest import request
from tests.browser.chromium import tab
from tests.browser.examination import examine
from tests.browser.scene import BIDI, CODE, LONG, SCRIPT
from tests.support.cluster.lab import lab
from tests.support.cluster.people import History, Person, edit

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

FILES = "/bob/shop/pull/1/files"
ODD = f"a b/{BIDI}:%41<i>{LONG}"


def test_drafts_outlast_a_reload_and_a_push_and_go_with_one_verdict(browser, tmp_path):
    history = History()
    history.commit("Begin", {"src/pkt.py": CODE})
    changed = CODE.replace("step_3", "third")
    files = {"src/pkt.py": changed, ODD: f"{SCRIPT}\n", "data.bin": b"\0"}
    first = history.commit("Name a step", files, branch="topic", onto=1)
    fixed = "import os\n" + changed.replace("third", "step_three")
    history.commit("Fix the name", {"src/pkt.py": fixed}, branch="fixed", onto=first)
    source = history.write(tmp_path / "shop")

    with lab(nodes=1, access="tokens") as cluster:
        url = cluster.node(1).url
        bob = Person.add(cluster, "bob")
        carol = Person.add(cluster, "carol")
        cluster.create("bob/shop")
        edit(cluster, {"bob/shop": {"grants": {"carol": "write"}}})
        bob.push(source, "bob/shop", "main", "topic")

        def call(method, path, body=None):
            headers = {"Authorization": f"Bearer {bob.token}"}
            path = f"/api/v3/repos/bob/shop/{path}"
            answer = request(url, method, path, body=body, headers=headers, unknown=True)
            assert answer.ok, answer
            return answer.body

        call("POST", "pulls", {"title": "Name a step", "head": "topic", "base": "main"})
        call("POST", "pulls/1/comments", {"path": "src/pkt.py", "line": 13, "body": "Better?"})
        with tab(browser, url, carol.cookie()) as page:
            page.goto(FILES)
            _write_drafts(page)
            page.reload()
            expect(page.locator(".change .draft textarea").first).to_have_value(f"`{SCRIPT}`")
            expect(page.get_by_role("link", name="Finish your review (2)")).to_be_visible()
            examine(page)

            page.get_by_label("Reply").fill("Yes.")
            page.get_by_role("button", name="Resolve").click()
            expect(page.locator(".thread > summary")).to_contain_text("Resolved by carol")
            expect(page.get_by_label("Reply")).to_have_value("")

            bob.push(source, "bob/shop", "fixed:topic")
            page.goto(FILES)
            expect(page.locator("#other-drafts .draft")).to_have_count(2)
            examine(page)
            page.get_by_role("button", name="Request changes").click()
            page.wait_for_url("**/pull/1#*")

            page.goto(FILES)
            expect(page.locator(".thread")).to_have_count(3)
            expect(page.locator(".draft")).to_have_count(0)
            examine(page)

            bob.push(source, "bob/shop", "+topic:topic")
            page.goto(FILES)
            page.get_by_role("link", name="Show the changes since your review").click()
            expect(page.locator("#omitted")).to_contain_text("earlier review")
            examine(page)

        with tab(browser, url, carol.cookie(), java_script_enabled=False) as page:
            page.goto(FILES)
            for line in (14, 15):
                page.get_by_role("button", name=f"Comment on line {line}").click()
                expect(page.locator("#typing")).to_be_focused()
                page.keyboard.type(f"Without a script, on line {line}.")
            page.get_by_role("button", name="Approve").click()
            expect(page.get_by_text("Without a script")).to_have_count(2)
            expect(page.locator(".draft")).to_have_count(0)


def _write_drafts(page):
    page.get_by_role("button", name="Comment on line 1", exact=True).click()
    page.keyboard.type(f"`{SCRIPT}`")

    page.get_by_role("button", name="Comment on line 15").click()
    page.get_by_role("button", name="Discard").last.click()
    expect(page.get_by_role("button", name="Comment on line 15")).to_be_focused()
    for key in ("ArrowUp", "ArrowUp", "ArrowUp", "Enter"):
        page.keyboard.press(key)
    page.keyboard.type("Why rename it?")
    expect(page.locator(".draft").last).to_contain_text("old line 13")

"""Tests the pages' JavaScript features, using the keyboard.
``test_every_page.py`` checks that Tab reaches everything."""

import json
import re
import sys

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.browser.chromium import tab
from tests.browser.scene import Scene
from tests.support.cluster.harness import git_environment, run

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]

FILE = "/ada/web/files/main:src/pkt.py"


def tab_to(page: Page, target: Locator) -> None:
    for _ in range(60):
        page.keyboard.press("Tab")
        if target.evaluate("(each) => each === document.activeElement"):
            return
    pytest.fail(f"Tab does not reach {target}")


def marked(page: Page) -> list[str]:
    return page.locator(".marked").evaluate_all("(lines) => lines.map((each) => each.id)")


def test_the_tab_key_reaches_the_skip_link_first(page: Page) -> None:
    page.goto("/ada/web")
    page.keyboard.press("Tab")
    expect(page.get_by_text("Skip to the content")).to_be_in_viewport(ratio=1)
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    expect(page.locator("main a").first).to_be_focused()


@pytest.mark.long
def test_the_slash_key_starts_a_search_that_also_finds_repositories(page: Page) -> None:
    page.goto(FILE)
    # The letters "t" and "y" must not trigger their shortcuts in the search box.
    page.keyboard.type("/empty\n")
    expect(page).to_have_url("/-/search?q=empty&from=ada%2Fweb")
    expect(page.locator("main .names a")).to_have_text(["ada/empty"])


@pytest.mark.long
def test_t_key_opens_a_file_finder_that_works_by_keyboard(page: Page) -> None:
    page.goto("/ada/web/files/topic:")
    with page.expect_navigation():
        page.keyboard.press("t")
    expect(page.locator("main input")).to_be_focused()
    page.keyboard.type(".")
    # Insert both letters at once: a second refresh of the results would steal the focus.
    page.keyboard.insert_text("py")
    expect(page.locator("#found a")).to_have_text(["src/new.py", "src/pkt.py"])
    for key in ("ArrowDown", "ArrowUp", "ArrowDown", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(page).to_have_url("/ada/web/files/topic:src/pkt.py")


@pytest.mark.long
def test_keyboard_shortcuts_highlight_lines_and_create_a_permalink(page: Page) -> None:
    page.goto(FILE)
    page.keyboard.type("l5-3\n")
    expect(page).to_have_url(f"{FILE}#L3-L5")
    page.keyboard.press("y")
    expect(page).to_have_url(re.compile(r"/files/[0-9a-f]{40}:src/pkt\.py#L3-L5$"))
    page.reload()
    assert marked(page) == ["L3", "L4", "L5"]


def test_code_lines_can_be_highlighted_and_copied(page: Page) -> None:
    page.goto(FILE)
    page.click("#L2 > a")
    page.click("#L1 > a", modifiers=["Shift"])
    assert marked(page) == ["L1", "L2"]
    copied = page.evaluate(
        "getSelection().selectAllChildren(document.querySelector('.code')); String(getSelection())"
    )
    assert copied.startswith(
        'def step_0(text):\n    # One step.\n    return text + "0"\n\ndef step_1'
    )


def test_shortcuts_can_be_disabled_in_the_help_dialog(page: Page) -> None:
    page.goto(FILE)
    page.keyboard.press("?")
    expect(page.get_by_label("Enable shortcuts")).to_be_focused()
    page.keyboard.press("Space")
    page.keyboard.press("Escape")
    page.reload()
    page.keyboard.type("yl?")
    assert page.url.endswith(FILE)
    expect(page.get_by_role("dialog")).to_have_count(0)
    tab_to(page, page.get_by_role("button", name="Keyboard shortcuts"))
    page.keyboard.press("Enter")
    expect(page.get_by_label("Enable shortcuts")).to_be_visible()


@pytest.mark.long
def test_the_branch_menu_works_by_keyboard(page: Page) -> None:
    page.goto(FILE)
    menu = page.locator(".menu summary")
    tab_to(page, menu)
    for key in ("Enter", "Tab", "Escape"):
        page.keyboard.press(key)
    expect(page.locator(".menu ul")).to_be_hidden()
    expect(menu).to_be_focused()
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_role("link", name="topic"))
    page.keyboard.press("Enter")
    expect(page).to_have_url("/ada/web/files/topic:src/pkt.py")


@pytest.mark.long
def test_copy_button_copies_the_clone_command(page: Page, scene: Scene) -> None:
    page.goto("/ada/web")
    tab_to(page, page.get_by_title("Copy the HTTP command"))
    # Otherwise "Copied" may vanish before it is checked.
    page.evaluate("() => { window.setTimeout = () => 0; }")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Copied").wait_for()
    assert page.evaluate("navigator.clipboard.readText()") == f"git clone {scene.url}/ada/web.git"


def test_gitquorum_open_keeps_the_sign_in_secret_out_of_the_browser_history(
    browser: Browser, scene: Scene
) -> None:
    home = scene.cluster.home.folder
    command = [
        sys.executable,
        "-m",
        "node",
        "-C",
        str(home),
        "open",
        "ada/empty",
        "--node",
        "1",
        "--json",
    ]
    address = json.loads(run(command, git_environment(), home).out)["url"]
    with tab(browser, scene.url) as page:
        page.goto(address, wait_until="commit")
        expect(page).to_have_url("/ada/empty")
        expect(page.locator(".me")).to_have_text("operator")
        history = page.context.new_cdp_session(page).send("Page.getNavigationHistory")["entries"]
        assert not [entry for entry in history if "gqo_" in entry["url"]]


@pytest.mark.long
def test_signing_in_without_javascript_returns_to_the_requested_page(
    browser: Browser, scene: Scene
) -> None:
    with tab(browser, scene.url, java_script_enabled=False) as page:
        page.goto("/ada/empty")
        tab_to(page, page.locator("main").get_by_role("link", name="Sign in"))
        page.keyboard.press("Enter")
        expect(page.get_by_label("Token")).to_be_focused()
        page.keyboard.type(f"{scene.ada.token}\n")
        expect(page.locator("main")).to_contain_text("git push -u origin")


@pytest.mark.long
def test_cluster_page_refreshes_itself_unless_an_element_is_focused(
    page: Page, scene: Scene
) -> None:
    page.goto("/-/cluster")
    link = page.locator("#now a").first
    tab_to(page, link)
    scene.cluster.create("ada/later")
    for _ in range(2):  # the second request is sent only after the first response was handled
        page.wait_for_event("requestfinished")
    expect(link).to_be_focused()
    link.blur()
    expect(page.locator("#now")).to_contain_text("ada/later")

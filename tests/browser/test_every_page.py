"""Checks that every page passes axe's accessibility rules, never scrolls sideways, and works by
keyboard and without scripts.

A console error, an alert, or a request to another server also fails a test (see ``chromium.py``).
"""

from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

import pytest
from playwright.sync_api import Browser, Page

from api.web import addresses
from api.web.account import sign_in
from api.web.browse import contents, diffs, downloads, releases
from api.web.pulls import former_addresses, inbox
from api.web.pulls.writing import names, quotes
from api.web.settings import report
from tests.browser.chromium import tab
from tests.browser.examination import SQUEEZED, TWO_VIEWS, VIEWS, examine
from tests.browser.scene import HOSTILE, HOSTILE_BRANCH, LONG, SCRIPT, Scene

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


class Visit(NamedTuple):
    path: str
    says: str
    status: int = 200
    signed_in: bool = True


VISITS = {
    "repositories": Visit("/", "The shop's front end"),
    "search": Visit("/?q=front+topic:shop", "The shop's front end", signed_in=False),
    "no match": Visit("/?q=nothing", "No matching repositories."),
    "fork": Visit("/acme/shop", "internal, archived, fork"),
    "an owner": Visit("/ada", "The shop's front end", signed_in=False),
    "sign in": Visit("/-/sign-in", "Token", signed_in=False),
    "nothing": Visit("/ada/nothing", "This page does not exist", 404, signed_in=False),
    "empty": Visit("/ada/empty", "git push -u origin"),
    "front": Visit("/ada/web", "where it listens"),
    "file": Visit("/ada/web/files/main:src/pkt.py", "def third"),
    "edit a file": Visit("/ada/web/edit/main:src/pkt.py", "Preview the change"),
    "new file": Visit("/ada/empty/new/main:", "Commit to main"),
    "upload": Visit("/ada/web/upload/main:src", "Open a pull request"),
    "delete a file": Visit("/ada/web/delete/main:src/pkt.py", "def third"),
    "picture": Visit("/ada/web/files/main:logo.svg", "Show the source"),
    "log": Visit("/ada/web/log", "Name the third step"),
    "commit": Visit("/ada/web/commit/main", "A number said too little."),
    "compare": Visit("/ada/web/compare/main...topic", "1 commit ahead"),
    "sides of a comparison": Visit("/ada/web/compare?base=v1.0", "Compare"),
    "refs": Visit("/ada/web/refs", "v1.0"),
    "new branch": Visit("/ada/web/refs/new/branch", "Create it at"),
    "delete a branch": Visit("/ada/web/refs/delete/heads/topic", "1 open pull request"),
    "delete a tag": Visit("/ada/web/refs/delete/tags/v1.0", "the tag v1.0"),
    "pull requests": Visit("/ada/web/pulls", "Add a list"),
    "merge queue": Visit("/ada/web/queue", "No pull request is queued"),
    "new pull request": Visit("/ada/web/pull/new/stable...topic", "Create pull request"),
    "pull request": Visit("/ada/web/pull/1", "not all statuses have passed"),
    "commits of a request": Visit("/ada/web/pull/1/commits", "Add a list", signed_in=False),
    "files of a request": Visit("/ada/web/pull/1/files", "src/new.py"),
    "edit a request": Visit("/ada/web/pull/1/edit", "Base branch"),
    "merged request": Visit("/ada/web/pull/2", "Copy to another branch"),
    "revert a request": Visit("/ada/web/pull/2/revert", "Create pull request"),
    "copy a request": Visit("/ada/web/pull/2/copy", "Continue"),
    "copy a commit": Visit("/ada/web/pull/of/{merge}/copy?base=main", "Merge conflict: VERSION"),
    "edit a comment": Visit("/ada/web/pull/1/comments/1000001", "Delete comment"),
    "releases": Visit("/ada/web/releases", "The first release"),
    "new release": Visit("/ada/web/releases/new", "Publish release"),
    "release": Visit("/ada/web/releases/tag/v1.0", "web.tar.gz"),
    "find": Visit("/ada/web/find/main:?q=pkt", "src/pkt.py"),
    "find files": Visit("/ada/web/find/main:", "src/pkt.py"),
    "code search": Visit("/-/search?q=def+OR+web&from=ada/web", "def third"),
    "syntax of a search": Visit("/-/search?q=%22", "quotation mark is not closed", 422),
    "blame": Visit("/ada/web/blame/main:src/pkt.py", "Name the third step"),
    "manual": Visit("/-/help", "The gitquorum manual", signed_in=False),
    "page of the manual": Visit("/-/help/docs/use/ci.md", "Connect your CI"),
    "search in the manual": Visit("/-/help?q=dead+machine", "Replace a dead machine"),
    "cluster": Visit("/-/cluster", "node-3"),
    "pushes": Visit("/ada/web/pushes", "topic"),
    "restore": Visit(f"/ada/web/restore?ref=refs/heads/topic&to={'1' * 40}", "force push"),
    "restore a push": Visit("/ada/web/restore/push?version=2&id={push}", "earlier values"),
    "push": Visit("/-/push/{push}", "committed"),
    "new": Visit("/-/new", "Default branch"),
    "pull requests of an owner": Visit("/-/pulls?q=org:ada&state=all", "Add a list"),
    "inbox": Visit("/-/pulls", "Waiting for you"),
    "trash": Visit("/-/trash", "ada/old"),
    "account": Visit("/-/account", "laptop"),
    "confirm an address": Visit("/-/confirm-email?token=old", "This link does not work", 410),
    "unsubscribe": Visit("/-/unsubscribe?token=old", "It has expired", 410, signed_in=False),
    "settings": Visit("/ada/web/settings", "Protected branches"),
    "report": Visit("/ada/web/settings/reviews", "plain push"),
    "accounts": Visit("/-/admin/accounts", "cluster admin"),
    "an account": Visit("/-/admin/accounts/ada", "laptop"),
    "groups": Visit("/-/admin/groups", "2 members"),
    "a group": Visit("/-/admin/groups/acme", "Remove the group"),
    "later members": Visit("/-/admin/groups/acme?members_from=b", "First"),
    "webhooks": Visit("/-/admin/webhooks", "New webhook"),
    "access log": Visit("/-/admin/log?record=ada/web", "grant acme: read"),
    "filtered access log": Visit(
        "/-/admin/log?account=nobody&from=2020-01-01", "No change matches."
    ),
    "hostile pushes": Visit(f"/{HOSTILE}/pushes", "<script>alert(3)"),
    "hostile push": Visit("/-/push/{hostile_push}", "<script>alert(3)"),
    "hostile settings": Visit(f"/{HOSTILE}/settings", "<script>alert(3)"),
    "hostile front": Visit(f"/{HOSTILE}", SCRIPT),
    "hostile file": Visit(f"/{HOSTILE}/files/{quote(HOSTILE_BRANCH)}:{LONG}.d/{LONG}.py", SCRIPT),
    "hostile editor": Visit(
        f"/{HOSTILE}/edit/{quote(HOSTILE_BRANCH)}:{LONG}.d/{LONG}.py", "<script>alert(3)"
    ),
    "hostile compare": Visit(f"/{HOSTILE}/compare/{quote(HOSTILE_BRANCH)}", "1 commit ahead"),
    "hostile commit": Visit(f"/{HOSTILE}/commit/main", SCRIPT),
    "hostile pull requests": Visit(f"/{HOSTILE}/pulls", SCRIPT),
    "hostile pull request": Visit(f"/{HOSTILE}/pull/1", SCRIPT),
    "hostile edit": Visit(f"/{HOSTILE}/pull/1/edit", SCRIPT),
    "hostile refs": Visit(f"/{HOSTILE}/refs", "<script>alert(3)"),
    "hostile deletion": Visit(f"/{HOSTILE}/refs/delete/heads/{quote(HOSTILE_BRANCH)}", "alert(3)"),
    "hostile find": Visit(f"/{HOSTILE}/find/main:?q={quote(SCRIPT)}", SCRIPT),
    "hostile search": Visit(f"/-/search?q={quote(SCRIPT)}", SCRIPT),
    "hostile blame": Visit(f"/{HOSTILE}/blame/main:{LONG}", SCRIPT),
}
MALICIOUS = [name for name in VISITS if name.startswith("hostile")]
"""Each of these pages is also visited with ordinary content."""

WAYS = (
    "[...document.querySelectorAll('a, "
    "form:not([method=dialog])')].map((each) => each.href ?? each.action)"
)


@pytest.fixture(scope="module")
def tabs(browser: Browser, scene: Scene) -> Iterator[tuple[Page, Page]]:
    """Yields two tabs, one with JavaScript and one without.
    Teardown fails if any visited page had an error."""
    with (
        tab(browser, scene.url, reduced_motion="reduce") as one,
        tab(browser, scene.url, java_script_enabled=False) as other,
    ):
        yield one, other


def visit(page: Page, scene: Scene, wanted: Visit) -> None:
    page.context.clear_cookies()
    if wanted.signed_in:
        page.context.add_cookies([{"name": "gitquorum", "value": scene.session, "url": scene.url}])
    if page.viewport_size != (wide := {"width": 1280, "height": 800}):
        page.set_viewport_size(wide)
    ids = {"push": scene.push, "hostile_push": scene.hostile_push, "merge": scene.merge}
    answer = page.goto(wanted.path.format(**ids))
    assert answer.status == wanted.status
    assert wanted.says in page.inner_text("main")


def test_the_tests_visit_every_page_route() -> None:
    files = {downloads.raw, downloads.patch, downloads.archive, releases.asset, report.download}
    files |= {inbox.count, diffs.lines, names.complete, quotes.for_script}
    showing = {
        each for each in addresses.ADDRESSES if each.method == "GET" and each.answer not in files
    }
    paths = (each.path.replace("{merge}", "1" * 40) for each in VISITS.values())
    visited = {addresses.find("GET", unquote(urlsplit(each).path))[0] for each in paths}
    # test_company_login.py visits these routes.
    need_an_issuer = {sign_in.go_to_issuer, sign_in.return_from_issuer}
    redirects = {contents.of_other_servers, former_addresses.follow}
    assert {each.answer for each in showing - visited} - need_an_issuer == redirects


@pytest.mark.long
@pytest.mark.parametrize("name", VISITS)
def test_page_is_accessible(tabs: tuple[Page, Page], scene: Scene, name: str) -> None:
    """The extra color checks are skipped for pages with malicious content, because that content
    adds no colors."""
    visit(tabs[0], scene, VISITS[name])
    examine(tabs[0], TWO_VIEWS if name in MALICIOUS else VIEWS)


def test_state_column_of_the_settings_page_is_wide_enough(
    tabs: tuple[Page, Page], scene: Scene
) -> None:
    """The test data has no webhook or outpost, so the test inserts a sample row into the page."""
    row = (
        '<td class="file">ci</td><td class="wide">ada/*</td><td class="reason"><span>no pending '
        "events</span></td>"
    )
    visit(tabs[0], scene, VISITS["settings"])
    tabs[0].evaluate(
        "(html) => document.querySelector('.rows tbody').innerHTML = html", f"<tr>{row}</tr>"
    )
    assert not tabs[0].evaluate(SQUEEZED)


@pytest.mark.long
def test_push_mirrors_show_their_states_and_an_accessible_form(
    tabs: tuple[Page, Page], scene: Scene
) -> None:
    page = tabs[0]
    visit(page, scene, VISITS["settings"])
    for says in ("✓ current", "somebody else has changed", "is paused", "refuses the token"):
        assert says in page.inner_text(".mirrors")
    page.get_by_text("Add a push mirror").click()
    examine(page)
    visit(page, scene, VISITS["hostile settings"])
    assert SCRIPT in page.inner_text(".mirrors")
    visit(page, scene, Visit("/-/admin/log?record=hook:github", "added a push mirror"))
    assert "hook" not in page.inner_text(".log")


@pytest.mark.long
def test_form_responses_are_accessible(tabs: tuple[Page, Page], scene: Scene) -> None:
    """Checks the pages that show an error, a new token and a confirmation."""
    page = tabs[0]
    visit(page, scene, VISITS["account"])
    for token, says in (("wrong", "✗"), (scene.ada.token, "never shown again")):
        page.fill("#name", "phone")
        page.fill("#token", token)
        with page.expect_navigation():
            page.keyboard.press("Enter")
        assert says in page.inner_text("main")
        examine(page)
    visit(page, scene, VISITS["account"])
    with page.expect_navigation():
        page.press("button[value=laptop]", "Enter")
    assert "Confirm" in page.inner_text("main")
    examine(page)
    visit(page, scene, VISITS["a group"])
    with page.expect_navigation():
        page.get_by_role("button", name="Remove the group").press("Enter")
    assert "acme/shop" in page.inner_text("main")
    assert page.locator("[autofocus]").count() == 0
    examine(page)


@pytest.mark.parametrize("name", MALICIOUS)
def test_malicious_content_is_shown_as_text(
    tabs: tuple[Page, Page], scene: Scene, name: str
) -> None:
    """The tab also records any script or external request that the content causes."""
    visit(tabs[0], scene, VISITS[name])


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in VISITS if name not in MALICIOUS])
def test_page_works_without_javascript(tabs: tuple[Page, Page], scene: Scene, name: str) -> None:
    """Without JavaScript, the page has all its links and forms, and shows no button that would do
    nothing."""

    def ways(page):
        visit(page, scene, VISITS[name])
        return set(page.evaluate(WAYS))

    scripted = ways(tabs[0])
    missing = scripted - ways(tabs[1])
    # A list of recent changes may have dropped its oldest entry between the two visits.
    assert not missing or not missing & ways(tabs[0])
    assert tabs[1].locator("button[type=button]:visible").count() == 0

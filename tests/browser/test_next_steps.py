"""A page that cannot do what was asked offers a way on."""

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import tab
from tests.browser.colleagues import REPOSITORY, colleagues, press
from tests.browser.examination import examine
from tests.support.cluster.people import History, edit

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]


@pytest.fixture(scope="module")
def team(browser, scene, tmp_path_factory):
    return colleagues(browser, scene, tmp_path_factory.mktemp("colleagues"))


@pytest.mark.parametrize(
    ("button", "undo", "state"),
    [
        ("Close pull request", "Reopen pull request", "Closed"),
        ("Convert to draft", "Ready for review", "Draft"),
    ],
)
def test_a_second_tab_repeats_what_was_undone_after_a_question(team, button, undo, state):
    _, pull = team.propose(f"twice-{state}")
    with team.tab(team.pia) as page:
        second = page.context.new_page()
        page.goto(pull)
        second.goto(pull)
        press(page, button)
        press(page, undo)
        press(second, button)
        expect(second.locator("main")).to_contain_text("that has been undone since")
        press(second, "Do it again")
        expect(second.locator(".pull-state")).to_have_text(state)


def test_a_form_that_can_never_work_is_not_offered_again(team):
    number, pull = team.propose("never")
    team.call(team.pia, "POST", f"issues/{number}/comments", {"body": "Look, @rob"})
    with team.tab(team.rob) as page:
        page.goto(pull)
        team.call(team.pia, "POST", f"issues/{number}/comments", {"body": "Look again, @rob"})
        for button, why in (("Mark as done", "read what is new"), ("Comment", "needs a text")):
            press(page, button)
            expect(page.locator("#why")).to_contain_text(why)
            expect(page.get_by_role("button", name="Send again")).to_have_count(0)
            page.get_by_role("link", name="Back to the pull request").click()
            expect(page.get_by_text("Look again")).to_be_visible()
        press(page, "Mark as done")
        expect(page).to_have_url(pull)


def test_too_many_pending_comments_are_refused_with_advice_that_works(team):
    number, pull = team.propose("many", {"many": "line\n" * 101})
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files")
        page.locator("[name=at]").evaluate_all(
            """buttons => buttons.forEach((button, at) => {
                button.click();
                document.execCommand("insertText", false, `Remark ${at}`);
            })"""
        )
        press(page, "Comment")
        expect(page.locator("#why")).to_contain_text('"Send it now" or "Discard" for 1 of them')
        press(page, "Send it now")
        press(page, "Comment")
    assert team.call(team.pia, "GET", f"pulls/{number}")["review_comments"] == 101


def test_a_draft_with_a_conflict_can_be_marked_as_ready(team):
    team.push("refs/heads/clashing", {"text": "theirs\n"})
    _, pull = team.propose("clash", {"text": "ours\n"}, base="clashing", draft=True)
    with team.tab(team.pia) as page:
        page.goto(pull)
        expect(page.locator("#merge")).to_contain_text("conflict")
        press(page, "Ready for review")
        expect(page.locator(".pull-state")).to_have_text("Open")


def test_a_stacked_pull_request_says_that_its_base_was_closed(team):
    lower, _ = team.propose("given-up", {"g1": "1\n"})
    _, pull = team.propose("above", {"g1": "1\n"}, {"g2": "2\n"}, base="given-up")
    team.call(team.pia, "PATCH", f"pulls/{lower}", {"state": "closed"})
    with team.tab(team.pia) as page:
        page.goto(f"/{REPOSITORY}/pulls?q=above")
        expect(page.locator(".pulls li")).to_contain_text("Its base was closed")
        page.goto(pull)
        expect(page.locator("#merge")).to_contain_text(f"#{lower} was closed without merging")
        expect(page.get_by_text("Ready to merge")).to_have_count(0)
        press(page, "Change the base to main")
        expect(page.locator("#merge-state")).to_have_text("Ready to merge")


def test_blame_at_a_line_keeps_the_commit_in_view(team):
    team.push("refs/heads/wide", {"wide": f"{'word ' * 80}\n" * 3})
    with team.tab(team.rob) as page:
        page.goto(f"/{REPOSITORY}/blame/wide:wide#L2")
        expect(page.locator(".marked")).to_be_in_viewport()
        for part in ("a", ".who", "time"):
            expect(page.locator(f".blame p {part}")).to_be_in_viewport(ratio=1)


def test_a_comparison_reaches_every_commit_and_takes_gits_notation(page, scene, tmp_path):
    history = History()
    first = history.commit("Begin", {"a": "0\n"})
    history.commit("Aside", {"aside": "1\n"}, branch="other", onto=first)
    for number in range(1, 61):
        history.commit(f"Step {number}", {"a": f"{number}\n"})
    scene.cluster.create("ada/steps")
    scene.ada.push(history.write(tmp_path / "steps"), "ada/steps")
    subjects = page.locator(".commits .wide")

    page.goto("/ada/steps/compare/other...main")
    expect(subjects).to_have_count(50)
    page.get_by_role("link", name="Older").click()
    expect(subjects).to_have_text([f"Step {number}" for number in range(10, 0, -1)])
    expect(page.locator(".change .path")).to_have_text(["a"])

    page.goto("/ada/steps/compare/other..main")
    expect(page.locator(".change .path")).to_have_text(["a", "aside"])
    examine(page)
    page.get_by_label("From").fill("main~3")
    press(page, "Compare")
    expect(subjects).to_have_text(["Step 60", "Step 59", "Step 58"])
    page.goto("/ada/steps/commit/main~2^")
    expect(page.locator("h2").first).to_have_text("Step 57")
    page.goto("/ada/steps/files/main~3:a")
    expect(page.locator("#L1")).to_have_text("57")
    assert page.goto("/ada/steps/compare/main~99..main").status == 404


def test_a_link_to_lines_of_a_document_shows_them_in_its_source(page):
    page.goto("/ada/web/files/main:README.md#L2-L4")
    expect(page).to_have_url("/ada/web/files/main:README.md?source=1#L2-L4")
    expect(page.locator(".marked")).to_have_count(3)
    page.get_by_role("link", name="Show rendered").click()
    expect(page.locator("article")).to_be_visible()


def test_a_private_link_asks_for_a_sign_in_and_then_leads_on(team):
    _, pull = team.propose("mailed")
    with tab(team.browser, team.url) as page:
        for address in ("/pia/absent/pull/1", pull):
            page.goto(address)
            expect(page.locator("h1")).to_have_text("Sign in to see this page")
        page.locator("main").get_by_role("link", name="Sign in").click()
        page.fill("#token", team.rob.token)
        press(page, "Sign in")
        expect(page).to_have_url(pull)


def test_the_form_is_gone_after_signing_in_for_a_releases_file(team, scene):
    release = team.call(team.pia, "POST", "releases", {"tag_name": "v1"})
    upload = f"{release['upload_url'].partition('{')[0]}?name=tool.bin"
    with tab(team.browser, team.url) as page:
        headers = {"Authorization": f"Bearer {team.pia.token}"}
        assert page.request.post(upload, data=b"tool", headers=headers).ok
        page.goto(f"/{REPOSITORY}/releases/download/v1/tool.bin")
        page.locator("main").get_by_role("link", name="Sign in").click()
        page.fill("#token", team.rob.token)
        with page.expect_download() as download:
            page.get_by_role("button", name="Sign in").click()
        assert download.value.path().read_bytes() == b"tool"
        expect(page.locator("h1")).to_have_text("Signed in")


def test_a_title_links_what_its_reader_may_see(team, scene):
    lower, _ = team.propose("named")
    edit(scene.cluster, {REPOSITORY: {"autolinks": {"JIRA-": {"url": f"{team.url}/j/<num>"}}}})
    title = f"Fix #{lower}, ada/web#1, ada/empty#1 and JIRA-7a for JIRA-based teams"
    _, pull = team.propose("naming", title=title)
    with team.tab(team.rob) as page:
        page.goto(pull)
        expect(page.locator(".pull-title a")).to_have_text([f"#{lower}", "ada/web#1", "JIRA-7a"])
        examine(page)
        page.get_by_role("link", name="ada/web#1").click()
        expect(page).to_have_url("/ada/web/pull/1")


def test_a_full_conversation_links_to_its_longest_texts(team):
    number, pull = team.propose("full")
    for text in (*(f"{each} {'&' * 65_000}" for each in range(6)), "Short"):
        team.call(team.pia, "POST", f"issues/{number}/comments", {"body": text})
    with team.tab(team.rob) as page:
        assert len(page.goto(pull).body()) < 2 * 1024**2
        expect(page.locator(".prose", has_text="Short")).to_have_count(1)
        left_out = page.locator(".comment", has_text="no room for this long text")
        expect(left_out).to_have_count(2)
        comment = page.locator(f"#{left_out.last.get_attribute('id')}")
        comment.get_by_role("link", name="Show it").click()
        expect(comment).to_contain_text("&&&")
        expect(comment).to_be_in_viewport()

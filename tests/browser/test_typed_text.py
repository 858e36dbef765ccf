"""What is typed into a pull request is neither lost nor written twice."""

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import back
from tests.browser.colleagues import REPOSITORY, colleagues, press
from tests.browser.examination import examine
from tests.browser.settings_steps import call
from tests.support.cluster.people import History

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


@pytest.fixture(scope="module")
def team(browser, scene, tmp_path_factory):
    return colleagues(browser, scene, tmp_path_factory.mktemp("colleagues"))


def comment_on_line(page, line, text):
    page.get_by_role("button", name=f"Comment on line {line}", exact=True).click()
    page.keyboard.type(text)


@pytest.mark.long
def test_a_comment_from_another_file_is_sent_after_back(team):
    number, pull = team.propose("back", {"a": "1\n", "b": "2\n"})
    with team.tab(team.rob) as page:
        page.goto(f"{pull}/files?file=1")
        page.get_by_role("link", name="Next file").click()
        page.wait_for_url("**file=2")
        comment_on_line(page, 1, "About b")
        assert back(page)
        expect(page.locator("#other-drafts textarea")).to_have_value("About b")
        press(page, "Comment")
    assert team.texts(f"pulls/{number}/comments") == ["About b"]


@pytest.mark.long
def test_two_tabs_share_their_pending_comments(team):
    number, pull = team.propose("tabs")
    with team.tab(team.rob) as page:
        other = page.context.new_page()
        page.goto(f"{pull}/files")
        other.goto(f"{pull}/files")
        comment_on_line(page, 1, "First")
        expect(other.locator(".draft textarea")).to_have_value("First")
        comment_on_line(other, 2, "Second")
        expect(page.locator(".draft textarea").last).to_have_value("Second")

        press(page, "Send it now")
        expect(other.locator(".draft textarea")).to_have_count(1)
        other.reload()
        expect(other.locator(".draft textarea")).to_have_value("Second")
        press(other, "Comment")
        expect(page.locator(".draft")).to_have_count(0)
    assert team.texts(f"pulls/{number}/comments") == ["First", "Second"]


@pytest.mark.long
def test_a_text_that_is_typed_while_another_is_being_sent_stays(team):
    number, pull = team.propose("meanwhile")
    with team.tab(team.rob) as page:
        other = page.context.new_page()
        page.goto(f"{pull}/files")
        other.goto(f"{pull}/files")

        def type_meanwhile(route):
            comment_on_line(other, 2, "Second")
            route.continue_()

        comment_on_line(page, 1, "First")
        page.route(f"**{pull}/files", type_meanwhile, times=1)
        press(page, "Comment")
        other.reload()
        expect(other.locator(".draft textarea")).to_have_value("Second")
    assert team.texts(f"pulls/{number}/comments") == ["First"]


@pytest.mark.long
def test_a_cancelled_edit_does_not_return(team):
    number, pull = team.propose("cancel", body="Original")
    with team.tab(team.pia) as page:
        page.goto(f"{pull}/edit")
        page.get_by_label("Description").fill("Cancelled")
        page.get_by_role("link", name="Cancel", exact=True).click()
        team.call(team.rob, "PATCH", f"pulls/{number}", {"body": "By Rob"})
        page.goto(f"{pull}/edit")
        expect(page.get_by_label("Description")).to_have_value("By Rob")
        page.get_by_label("Title").fill("Renamed")
        press(page, "Save")
    saved = team.call(team.pia, "GET", f"pulls/{number}")
    assert (saved["title"], saved["body"]) == ("Renamed", "By Rob")


@pytest.mark.long
@pytest.mark.parametrize("leaves", [False, True], ids=["open", "left"])
def test_the_second_of_two_editors_is_told(team, leaves):
    number, pull = team.propose(f"editors-{leaves}", body="Original")
    with team.tab(team.pia) as page:
        page.goto(f"{pull}/edit")
        page.get_by_label("Description").fill("By Pia")
        team.call(team.rob, "PATCH", f"pulls/{number}", {"title": "Rob's", "body": "By Rob"})
        if leaves:
            page.reload()
            expect(page.get_by_role("status")).to_contain_text("changes that you have not sent")
        press(page, "Save")
        expect(page.get_by_role("alert")).to_contain_text("another edit was saved")
        expect(page.locator("pre.plain")).to_have_text("By Rob")
        expect(page.get_by_label("Description")).to_have_value("By Pia")
        assert team.call(team.pia, "GET", f"pulls/{number}")["body"] == "By Rob"
        press(page, "Save")
    saved = team.call(team.pia, "GET", f"pulls/{number}")
    assert (saved["title"], saved["body"]) == ("Rob's", "By Pia")


@pytest.mark.long
def test_a_comment_and_a_review_are_written_once_after_back(team):
    number, pull = team.propose("twice")
    with team.tab(team.rob) as page:
        page.goto(f"{pull}?from=mail")
        page.get_by_label("Add a comment").fill("Once")
        press(page, "Comment")
        back(page)
        expect(page.get_by_label("Add a comment")).to_have_value("")

        page.goto(f"{pull}/files")
        comment_on_line(page, 1, "On a line")
        page.get_by_label("Summary of your review").fill("Good")
        press(page, "Approve")
        back(page)
        expect(page.locator(".draft")).to_have_count(0)
        press(page, "Approve")
    assert team.texts(f"issues/{number}/comments") == ["Once"]
    assert team.texts(f"pulls/{number}/reviews") == ["Good"]
    assert team.texts(f"pulls/{number}/comments") == ["On a line"]


@pytest.mark.long
def test_a_text_from_a_fresh_page_is_repeated_only_on_request(team):
    number, pull = team.propose("again")
    with team.tab(team.rob, java_script_enabled=False) as page:
        for _ in range(2):
            page.goto(pull)
            page.get_by_label("Add a comment").fill("Retest")
            with page.expect_navigation():
                page.get_by_role("button", name="Comment", exact=True).click()
        expect(page.get_by_text("You have already sent this text")).to_be_visible()
        assert team.texts(f"issues/{number}/comments") == ["Retest"]
        page.get_by_role("button", name="Send it a second time").click()
        expect(page.locator(".prose", has_text="Retest")).to_have_count(2)


@pytest.mark.long
def test_the_choices_for_a_new_pull_request_outlast_a_reload(team):
    team.push("refs/heads/stable")
    team.push("refs/heads/choices", {"choices": "1\n"})
    with team.tab(team.pia) as page:
        page.goto(f"/{REPOSITORY}/pull/new/choices")
        page.locator("#base").select_option("stable")
        page.get_by_label("As a draft").check()
        page.reload()
        expect(page.locator("#base")).to_have_value("stable")
        expect(page.get_by_label("As a draft")).to_be_checked()
        examine(page)
        press(page, "Create pull request")
        expect(page.locator(".pull-facts")).to_have_text(
            "Draft pia wants to merge choices into stable"
        )
        assert page.evaluate("localStorage.length") == 0


@pytest.mark.long
def test_a_draft_follows_a_renamed_repository(team):
    _, pull = team.propose("renamed")
    with team.tab(team.rob) as page:
        page.goto(pull)
        page.get_by_label("Add a comment").fill("Half a thought")
        team.pia.call("PATCH", REPOSITORY, {"name": "store"})
        try:
            page.reload()
            assert "/pia/store/" in page.url
            expect(page.get_by_label("Add a comment")).to_have_value("Half a thought")
        finally:
            team.pia.call("PATCH", "pia/store", {"name": "shop"})


@pytest.mark.long
def test_a_draft_stays_out_of_the_repository_that_takes_the_name(team, scene, tmp_path):
    history = History()
    first = history.commit("Begin", {"a": "1\n"})
    history.commit("Change", {"a": "2\n"}, branch="work", onto=first)
    source = history.write(tmp_path / "source")

    def create():
        call(scene, "POST", "/repos?reuse_name=true", {"repo_id": "pia/taken"})
        team.pia.push(source, "pia/taken")
        team.pia.call("POST", "pia/taken/pulls", {"title": "Work", "head": "work", "base": "main"})

    create()
    with team.tab(team.pia) as page:
        box = page.get_by_label("Add a comment")
        page.goto("/pia/taken/pull/1")
        box.fill("For the first")
        team.pia.call("PATCH", "pia/taken", {"name": "given-up"})
        create()
        page.reload()
        expect(box).to_have_value("")
        box.fill("For the second")
        page.goto("/pia/given-up/pull/1")
        expect(box).to_have_value("For the first")


@pytest.mark.long
def test_a_tab_of_the_previous_account_neither_shares_a_draft_nor_writes(team):
    number, pull = team.propose("accounts")
    with team.tab(team.rob) as robs:
        robs.goto(pull)
        session = {"name": "gitquorum", "value": team.pia.cookie(), "url": team.url}
        robs.context.add_cookies([session])
        pias = robs.context.new_page()
        pias.goto(pull)
        pias.get_by_label("Add a comment").fill("By Pia")
        robs.wait_for_function("() => localStorage.length")
        expect(robs.get_by_label("Add a comment")).to_have_value("")

        robs.get_by_label("Add a comment").fill("By Rob")
        press(robs, "Comment")
        expect(robs.get_by_role("alert")).to_contain_text("you are now signed in as pia")
        expect(robs.locator("textarea")).to_have_value("By Rob")
        expect(pias.get_by_label("Add a comment")).to_have_value("By Pia")
    assert team.texts(f"issues/{number}/comments") == []


@pytest.mark.long
def test_a_draft_of_the_previous_release_is_shown(team):
    _, pull = team.propose("earlier")
    with team.tab(team.rob) as page:
        page.goto("/-/help")
        page.evaluate(
            "([name, draft]) => localStorage[name] = JSON.stringify({...draft, at: Date.now()})",
            [f"draft  {pull} comment", {"id": "1f", "account": "rob", "texts": {"body": "Old"}}],
        )
        page.goto(pull)
        expect(page.get_by_label("Add a comment")).to_have_value("Old")
        press(page, "Comment")
        assert page.evaluate("localStorage.length") == 0


def test_a_setting_outlasts_a_reload_until_it_is_sent(team):
    with team.tab(team.pia) as page:
        page.goto(f"/{REPOSITORY}/settings")
        page.locator("#about-text").fill("The shop")
        page.reload()
        expect(page.locator("#about-text")).to_have_value("The shop")
        press(page, "Save the description")
        assert page.evaluate("localStorage.length") == 0
    assert team.pia.call("GET", REPOSITORY)["description"] == "The shop"


@pytest.mark.long
def test_a_comment_is_deleted_only_after_a_question(team):
    number, pull = team.propose("delete")
    team.call(team.rob, "POST", f"issues/{number}/comments", {"body": "Long thought"})
    with team.tab(team.rob) as page:
        page.goto(pull)
        page.locator(".comment").get_by_role("link", name="Edit").click()
        page.get_by_role("link", name="Delete comment").click()
        expect(page.get_by_text("Delete this comment by rob?")).to_be_visible()
        assert team.texts(f"issues/{number}/comments") == ["Long thought"]
        press(page, "Delete comment")
    assert team.texts(f"issues/{number}/comments") == []


@pytest.mark.long
def test_a_branch_has_one_draft_at_every_address_of_its_new_pull_request(team):
    team.push("refs/heads/fix/one", {"one": "1\n"})
    with team.tab(team.pia) as page:
        description = page.get_by_label("Description")
        page.goto(f"/{REPOSITORY}/pull/new/fix/one")
        description.fill("First")
        page.get_by_role("link", name="Ignore whitespace").click()
        page.wait_for_url("**w=1*")
        expect(description).to_have_value("First")
        description.fill("Second")
        press(page, "Compare")
        expect(description).to_have_value("Second")
        description.fill("Third")
        page.goto(f"/{REPOSITORY}/pull/new/fix/one")
        expect(description).to_have_value("Third")
        press(page, "Create pull request")
        expect(page.locator(".prose")).to_have_text("Third")
        assert page.evaluate("localStorage.length") == 0


def begin_thread(team, number, path):
    head = team.call(team.pia, "GET", f"pulls/{number}")["head"]["sha"]
    body = {"body": "Why?", "commit_id": head, "path": path, "line": 1}
    return team.call(team.pia, "POST", f"pulls/{number}/comments", body)["id"]


@pytest.mark.long
def test_both_tabs_share_a_reply_and_the_conversation_counts_pending_comments(team):
    number, pull = team.propose("shared")
    begin_thread(team, number, "shared")
    with team.tab(team.rob) as page:
        files = page.context.new_page()
        page.goto(pull)
        files.goto(f"{pull}/files")
        page.get_by_label("Reply").fill("Because")
        expect(files.get_by_label("Reply")).to_have_value("Because")
        expect(page.locator("#unsent")).to_be_hidden()
        comment_on_line(files, 2, "Later")
        expect(page.locator("#unsent")).to_contain_text("You have not sent 1 pending comment")
        press(page, "Reply")
        expect(files.get_by_label("Reply")).to_have_value("")
        examine(page)
        page.get_by_role("link", name="Finish your review").click()
        expect(page.locator(".draft textarea")).to_have_value("Later")
    assert team.texts(f"pulls/{number}/comments") == ["Why?", "Because"]


@pytest.mark.long
def test_a_reply_to_a_deleted_thread_is_given_back(team):
    number, pull = team.propose("deleted")
    thread = begin_thread(team, number, "deleted")
    with team.tab(team.rob) as page:
        page.goto(pull)
        page.get_by_label("Reply").fill("Because")
        team.call(team.pia, "DELETE", f"pulls/comments/{thread}")
        press(page, "Reply")
        expect(page.get_by_label("Your text")).to_have_value("Because")
        expect(page.get_by_role("button", name="Send again")).to_have_count(0)
        page.goto(pull)
        expect(page.get_by_label("Your unsent reply")).to_have_value("Because")
        page.get_by_label("Your unsent reply").fill("")
        assert page.evaluate("localStorage.length") == 0


@pytest.mark.long
def test_an_edit_of_a_text_that_was_not_saved_outlasts_a_reload(team):
    number, pull = team.propose("unsaved")
    with team.tab(team.rob) as page:
        page.goto(pull)
        page.get_by_label("Add a comment").fill("Original")
        cookies = page.context.cookies()
        page.context.clear_cookies()
        press(page, "Comment")
        page.get_by_label("Your text").fill("Edited")
        page.reload()
        expect(page.get_by_label("Your text")).to_have_value("Edited")
        page.context.add_cookies(cookies)
        press(page, "Send again")
        assert page.evaluate("localStorage.length") == 0
    assert team.texts(f"issues/{number}/comments") == ["Edited"]


@pytest.mark.long
def test_the_separate_drafts_of_the_previous_release_are_joined(team):
    team.push("refs/heads/old/one", {"one": "1\n"})
    with team.tab(team.pia) as page:
        page.goto(f"/{REPOSITORY}/pull/new/old/one")
        place = f"draft  pia {page.locator('[name=repository]').first.input_value()}/pull/new"
        for address, age_ms, text in (("main...old/one", 1, "Newer"), ("old%2Fone", 9000, "Older")):
            page.evaluate(
                "([name, age, draft]) => "
                "localStorage[name] = JSON.stringify({...draft, at: Date.now() - age})",
                [f"{place}/{address} new", age_ms, {"account": "pia", "texts": {"body": text}}],
            )
        page.reload()
        expect(page.get_by_label("Description")).to_have_value("Newer")
        assert page.evaluate("localStorage.length") == 1

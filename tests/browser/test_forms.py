"""A form acts on what it has shown, keeps what was typed, and says what has happened."""

from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import press, tab
from tests.browser.examination import examine
from tests.browser.settings_steps import call, confirm, new_key, record, says
from tests.support.cluster.people import History, Person, edit

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]


def filled(scene, name, folder):
    call(scene, "POST", "/repos?reuse_name=true", {"repo_id": name})
    history = History()
    first = history.commit("Begin", {"a": "1\n"})
    history.commit("Go on", {"a": "2\n"}, branch="topic", onto=first)
    scene.ada.push(history.write(folder / "history"), name)


@pytest.mark.long
def test_a_key_named_my_laptop_is_added_and_a_refusal_keeps_it(browser, scene):
    kim = Person.add(scene.cluster, "kim")
    with tab(browser, scene.url, kim.cookie()) as page:
        page.goto("/-/account")
        page.get_by_label("Key name").fill("My Laptop")
        page.get_by_label("Public key").fill(new_key())
        press(page, "Add key")
        confirm(page, kim)
        assert list(record(scene, "kim")["keys"]) == ["My-Laptop"]

        second = new_key()
        page.get_by_label("Key name").fill("My Laptop")
        page.get_by_label("Public key").fill(second)
        press(page, "Add key")
        says(page, "there is already a key named My-Laptop")
        expect(page.get_by_label("Public key")).to_have_value(second)

        page.get_by_label("Public key").fill("-----BEGIN OPENSSH PRIVATE KEY----- secret")
        press(page, "Add key")
        says(page, "this is a private key")
        expect(page.get_by_label("Public key")).to_have_value("")


@pytest.mark.long
def test_a_setting_outlasts_the_end_of_the_session(page, scene):
    scene.cluster.create("ada/session")
    page.goto("/ada/session/settings")
    page.get_by_label("Description", exact=True).fill("Typed with care")
    cookies = page.context.cookies()
    page.context.clear_cookies()
    press(page, "Save the description")
    says(page, "Your session may have ended")
    expect(page.get_by_label("Description")).to_have_value("Typed with care")
    page.context.add_cookies(cookies)
    press(page, "Send again")
    assert record(scene, "ada/session")["about"] == "Typed with care"


@pytest.mark.long
@pytest.mark.parametrize(("name", "button"), [("one", "Make public"), ("two", "Move to the trash")])
def test_a_question_is_refused_if_its_name_leads_to_another_repository(page, scene, name, button):
    scene.cluster.create(f"ada/{name}")
    page.goto(f"/ada/{name}/settings")
    press(page, button)
    call(scene, "POST", f"/repos/ada/{name}/rename", {"to": f"ada/{name}-before"})
    call(scene, "POST", "/repos?reuse_name=true", {"repo_id": f"ada/{name}"})
    confirm(page, scene.ada)
    says(page, f"ada/{name} is now another repository")
    expect(page.get_by_role("button", name="Send again")).to_have_count(0)
    for each in (name, f"{name}-before"):
        page.goto(f"/ada/{each}")
        expect(page.locator(".repository .quiet")).to_have_text("private")


@pytest.mark.long
def test_a_comment_is_not_written_to_the_repository_that_has_taken_the_name(page, scene, tmp_path):
    def propose(folder):
        folder.mkdir()
        filled(scene, "ada/talk", folder)
        scene.ada.call("POST", "ada/talk/pulls", {"title": "Go", "head": "topic", "base": "main"})

    propose(tmp_path / "first")
    page.goto("/ada/talk/pull/1")
    page.locator("textarea[name=body]").last.fill("For the first one")
    call(scene, "POST", "/repos/ada/talk/rename", {"to": "ada/talk-before"})
    propose(tmp_path / "second")
    press(page, "Comment")
    says(page, "ada/talk is now another repository")
    expect(page.get_by_label("Your text")).to_have_value("For the first one")
    assert scene.ada.call("GET", "ada/talk/pulls/1")["comments"] == 0


@pytest.mark.long
def test_a_question_is_asked_again_if_a_colleague_has_changed_its_subject(page, scene, tmp_path):
    filled(scene, "ada/heads", tmp_path)
    scene.ada.push(tmp_path / "history", "ada/heads", "main:refs/heads/stable")
    page.goto("/ada/heads/settings")
    page.select_option("select[name=branch]", "topic")
    press(page, "Change the default branch")
    says(page, "no longer protects main")
    scene.ada.call("PATCH", "ada/heads", {"default_branch": "stable"})
    confirm(page, scene.ada)
    says(page, "something has changed since you were asked")
    says(page, "no longer protects stable")
    confirm(page, scene.ada)
    expect(page.locator("select[name=branch]")).to_have_value("topic")


@pytest.mark.long
def test_a_key_that_has_replaced_the_shown_one_is_not_removed(page, scene):
    edit(scene.cluster, {"lee": {"kind": "user", "keys": {"desk": {"key": new_key()}}}})
    page.goto("/-/admin/accounts/lee")
    press(page, "Remove the key desk")
    edit(scene.cluster, {"lee": {"keys": {"desk": {"key": new_key()}}}})
    press(page, "Confirm")
    says(page, "the key desk has been replaced")
    assert "desk" in record(scene, "lee")["keys"]


@pytest.mark.long
def test_an_owner_that_does_not_exist_is_questioned(page, scene):
    scene.cluster.create("acme/app")
    page.goto("/acme/app/settings")
    page.fill("#new-name", "acem/app")
    press(page, "Rename")
    says(page, "No account or group is called acem")

    page.goto("/-/new")
    page.fill("#owner", "acem")
    page.fill("#name", "tool")
    press(page, "Create repository")
    says(page, "No account or group is called acem")
    press(page, "Confirm")
    expect(page).to_have_url("/acem/tool")


@pytest.mark.long
def test_a_rule_that_matches_no_branch_gets_a_note(page, scene, tmp_path):
    filled(scene, "ada/rules", tmp_path)
    page.goto("/ada/rules/settings")
    for pattern, notes in (("main", 0), ("mian", 1)):
        page.get_by_label("Branch or pattern").fill(pattern)
        press(page, "Protect")
        says(page, "Saved.")
        expect(page.get_by_text(f"{pattern} matches no branch or tag yet")).to_have_count(notes)
    page.goto("/ada/rules/settings")
    expect(page.locator("tr", has_text="matches no branch")).to_contain_text("mian")


@pytest.mark.long
@pytest.mark.parametrize(("name", "path"), [("otto", "account"), ("olga", "admin/accounts/olga")])
def test_an_owners_rule_that_matches_no_branch_gets_a_note(browser, scene, tmp_path, name, path):
    owner = Person.add(scene.cluster, name)
    scene.cluster.create(f"{name}/empty")
    filled(scene, f"{name}/filled", tmp_path)
    edit(scene.cluster, {name: {"protect": {"refs/heads/main": {}, "refs/heads/mian": {}}}})
    viewer = owner if path == "account" else scene.ada
    with tab(browser, scene.url, viewer.cookie()) as page:
        page.goto(f"/-/{path}")
        expect(page.locator("tr", has_text="matches no branch")).to_contain_text("mian")


@pytest.mark.long
def test_the_report_has_no_finding_for_the_future_or_before_the_creation(page):
    later = datetime.now(UTC).date() + timedelta(days=2)
    page.goto(f"/ada/web/settings/reviews?from={later}")
    says(page, "Nothing yet")
    page.goto("/ada/web/settings/reviews?from=2001-01-01")
    says(page, "plain push")
    expect(page.locator("main")).not_to_contain_text("unknown")
    page.goto("/ada/web/settings/reviews?from=2001-01-01&to=2001-12-31")
    says(page, "main has no move and no finding in that time")


def test_the_api_reports_no_time_without_a_rule_in_the_future(scene):
    for days, findings in ((-2, {"no-rule"}), (2, set())):
        since = f"{datetime.now(UTC) + timedelta(days=days):%Y-%m-%dT%H:%M:%SZ}"
        report = call(scene, "GET", f"/repos/ada/empty/reviews?from={since}")
        assert {row["finding"] for row in report["rows"]} == findings


@pytest.mark.long
def test_a_group_cannot_take_the_name_of_an_account(page, scene):
    page.goto("/-/admin/groups")
    page.locator("form[method=post] [name=name]").fill("ada")
    with page.expect_navigation():
        page.keyboard.press("Enter")
    says(page, "ada exists already as an account")


@pytest.mark.long
def test_an_admin_by_a_grant_is_told_that_the_repository_is_in_the_trash(browser, scene):
    gus = Person.add(scene.cluster, "gus")
    scene.cluster.create("ada/granted")
    edit(scene.cluster, {"ada/granted": {"grants": {"gus": "admin"}}})
    with tab(browser, scene.url, gus.cookie()) as page:
        page.goto("/ada/granted/settings")
        press(page, "Move to the trash")
        confirm(page, gus)
        says(page, "ada/granted is in the trash")


@pytest.mark.long
def test_an_admin_who_gives_up_the_role_is_told_that_it_has_worked(browser, scene):
    with tab(browser, scene.url, Person.add(scene.cluster, "max", admin=True).cookie()) as page:
        page.goto("/-/admin/accounts/max")
        press(page, "Withdraw the admin role")
        press(page, "Confirm")
        says(page, "The change is saved")


def test_the_first_token_of_an_account_has_all_permissions(page, scene):
    edit(scene.cluster, {"noa": {"kind": "user"}})
    page.goto("/-/admin/accounts/noa")
    page.fill("#name", "laptop")
    page.fill("#token", scene.ada.token)
    press(page, "Create token")
    assert record(scene, "noa")["tokens"]["laptop"]["may"] == "all"
    page.goto("/-/admin/accounts/noa")
    expect(page.get_by_label("Scope")).to_have_value("write")


@pytest.mark.long
def test_offboarding_keeps_the_choices_and_settles_only_what_it_has_listed(page, scene):
    leaver = Person.add(scene.cluster, "leo")
    scene.cluster.create("leo/app")

    def add_deploy_key(name):
        leaver.call("POST", "leo/app/keys", {"title": name, "key": new_key(), "read_only": True})

    add_deploy_key("deploy")
    page.goto("/-/admin/accounts/leo")
    press(page, "Disable leo")
    press(page, "Confirm")
    says(page, "choose between revoking and handing over")

    page.get_by_role("checkbox").check()
    page.fill("#successor", "adda")
    press(page, "Confirm")
    says(page, "cannot hand over to adda")
    expect(page.get_by_role("checkbox")).to_be_checked()
    expect(page.locator("#successor")).to_have_value("adda")
    examine(page)

    page.fill("#successor", "")
    add_deploy_key("later")
    press(page, "Confirm")
    says(page, "something has changed since you were asked")
    says(page, "later")
    press(page, "Confirm")
    says(page, "Disabled")
    assert not record(scene, "leo/app").get("keys")


def test_a_token_is_not_sent_to_a_mirror_that_has_replaced_the_shown_one(page):
    page.goto("/ada/web/settings")
    form = page.locator("form", has=page.get_by_label("New token for old-server"))
    # Other tests read this mirror, so the page is made older instead.
    form.locator("[name=shown]").evaluate("(field) => { field.value -= 1; }")
    form.get_by_label("New token for old-server").fill("for the first host")
    with page.expect_navigation():
        page.keyboard.press("Enter")
    says(page, "the push mirror old-server has been replaced")

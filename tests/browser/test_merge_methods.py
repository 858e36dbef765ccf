"""An admin edits a rule and chooses the methods, and each method that the box offers works."""

import pytest
from playwright.sync_api import expect

from tests.browser.colleagues import REPOSITORY, Colleagues, press
from tests.browser.examination import examine
from tests.support.cluster.lab import lab
from tests.support.cluster.people import Person, edit
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

RULE = {"strict": True, "statuses": ["ci"]}


@pytest.fixture
def team(browser, tmp_path):
    with lab(access="tokens") as cluster:
        pia, rob = (Person.add(cluster, name) for name in ("pia", "rob"))
        cluster.create(REPOSITORY)
        made = Colleagues(browser, cluster.node(1).url, tmp_path, pia, rob)
        made.push("refs/heads/main")
        edit(cluster, {REPOSITORY: {"grants": {"rob": "write"}, "protect": {"HEAD": RULE}}})
        yield made


def pull(team, number):
    return team.call(team.pia, "GET", f"pulls/{number}")


def report(team, commit):
    team.call(team.rob, "POST", f"statuses/{commit}", {"context": "ci", "state": "success"})


def propose_green(team, branch):
    number, address = team.propose(branch)
    report(team, pull(team, number)["head"]["sha"])
    return address


def methods(page):
    return page.get_by_label("Merge method").locator("option")


@pytest.mark.parametrize("is_queue_in_use", [False, True])
def test_the_offered_method_works_under_a_strict_rule_without_approvals(team, is_queue_in_use):
    address = propose_green(team, "search")
    if is_queue_in_use:
        propose_green(team, "basket")
        team.call(team.pia, "PUT", "pulls/2/auto_merge", {"merge_method": "squash"})
        wait(lambda: pull(team, 2)["merge_queue_entry"])
    with team.tab(team.pia) as page:
        page.goto(address)
        expect(page.locator("#merge-state")).to_have_text("Ready to merge")
        expect(methods(page)).to_have_text(["Rebase and merge"])
        press(page, "Merge pull request")
        expect(page.locator("#merge-state")).to_have_text("Merged")


def test_a_team_sets_up_squashes_through_the_queue(team):
    with team.tab(team.pia) as page:
        page.goto(f"/{REPOSITORY}/settings")
        page.get_by_label("Merge commit").uncheck()
        page.get_by_label("Rebase").uncheck()
        page.get_by_label("Delete a branch after its merge").check()
        press(page, "Save the merge methods")

        page.get_by_role("link", name="Edit the rule for the default branch").click()
        expect(page.get_by_label("Required statuses")).to_have_value("ci")
        expect(page.get_by_label("Merge queue")).to_have_value("yes")
        expect(page.get_by_label("Who may force")).to_be_hidden()
        examine(page)
        page.get_by_label("Required approvals").select_option("1")
        press(page, "Save the rule")
        page.get_by_label("Confirm your token").fill(team.pia.token)
        press(page, "Confirm")
        expect(page.locator("tr", has_text="merge queue")).to_contain_text("approvals: 1")

        page.goto(propose_green(team, "search"))
        expect(methods(page)).to_have_text(["Squash and merge"])
        press(page, "Merge when ready")
        team.call(team.rob, "POST", "pulls/1/reviews", {"event": "APPROVE"})
        report(team, wait(lambda: pull(team, 1)["merge_queue_entry"])["candidate"]["sha"])
        wait(lambda: len(team.call(team.pia, "GET", "branches")) == 1)
        page.reload()
        expect(page.locator("#merge")).to_contain_text("squashed this pull request")
        expect(page.get_by_role("button", name="Restore branch")).to_be_visible()

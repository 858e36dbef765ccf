"""Writers take pull requests through the merge queue, and follow them on its pages.
Axe examines each state."""

import re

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

RULE = {"approvals": 1, "strict": True, "statuses": ["ci/build", "ci/lint"]}
BUILD = "https://ci.example.org/7"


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


def report(team, commit, state="success", contexts=RULE["statuses"]):
    for context in contexts:
        status = {"context": context, "state": state, "target_url": BUILD}
        team.call(team.rob, "POST", f"statuses/{commit}", status | {"description": "412 tests"})


def make_ready(team, number):
    team.call(team.rob, "POST", f"pulls/{number}/reviews", {"event": "APPROVE"})
    report(team, pull(team, number)["head"]["sha"])


def entry(team, number):
    return wait(lambda: pull(team, number)["merge_queue_entry"])


def candidate(team, number):
    return entry(team, number)["candidate"]["sha"]


def ask_for_a_squash(page, address):
    page.goto(address)
    page.get_by_label("Merge method").select_option("squash")
    page.get_by_text("Commit message", exact=True).click()
    page.get_by_label("Subject").fill("My subject")
    page.get_by_label("Body", exact=True).fill("My body")
    press(page, "Merge when ready")


def test_one_page_lists_the_queue_and_each_entry_names_those_before_it(team):
    changes = {"one": "text", "two": "two", "three": "text", "four": "four"}
    for branch, path in changes.items():
        number, _ = team.propose(branch, {path: f"{branch}\n"})
        make_ready(team, number)
        team.call(team.pia, "PUT", f"pulls/{number}/auto_merge", {})
        entry(team, number)
    report(team, candidate(team, 2))
    report(team, candidate(team, 4), "failure")

    with team.tab(team.pia) as page:
        for address in ("/-/pulls", f"/{REPOSITORY}/pulls"):
            page.goto(address)
            row = page.get_by_role("listitem").filter(has_text="Add two")
            expect(row).to_contain_text("Queued, 2 of 4")
        page.get_by_role("link", name="Merge queue").click()
        expect(page.locator("ol.pulls li")).to_have_text(
            [
                re.compile(r"1\.\s+Add one.*Waiting for CI", re.DOTALL),
                re.compile(r"2\.\s+Add two.*waits for #1.*Passed", re.DOTALL),
                re.compile(r"3\.\s+Add three.*conflicts with #1.*Has a conflict", re.DOTALL),
                re.compile(r"4\.\s+Add four.*waits for #3.*Failed", re.DOTALL),
            ]
        )
        examine(page)

        page.get_by_role("link", name="Add three").click()
        expect(page.locator("#merge")).to_contain_text("conflicts with #1, and waits")
        page.locator("#merge").get_by_role("link", name="merge queue").click()
        page.get_by_role("link", name="Add two").click()
        page.locator("#merge").get_by_role("link", name="#1").click()
        expect(page.locator("#merge")).to_contain_text("at position 1 of 4")


def test_the_box_shows_the_failed_status_and_asking_again_keeps_the_message(team):
    number, address = team.propose("search")
    with team.tab(team.pia) as page:
        ask_for_a_squash(page, address)
        make_ready(team, number)
        report(team, candidate(team, number), "failure", ["ci/lint"])
        wait(lambda: pull(team, number)["auto_merge_ended"])

        page.goto(address)
        failed = page.locator("#merge li").filter(has_text="ci/lint: failure")
        expect(failed).to_contain_text("412 tests")
        expect(failed.get_by_role("link")).to_have_attribute("href", BUILD)
        examine(page)
        press(page, "Merge when ready")

    report(team, candidate(team, number))
    landed = wait(lambda: pull(team, number)["merge_commit_sha"])
    commit = team.call(team.pia, "GET", f"commits/{landed}")
    assert commit["commit"]["message"] == "My subject\n\nMy body"
    assert len(commit["parents"]) == 1


def test_a_stale_page_does_not_replace_an_automatic_merge(team):
    number, address = team.propose("search")
    with team.tab(team.pia) as page, team.tab(team.rob) as robs, team.tab(team.pia) as second:
        for stale in (robs, second):
            stale.goto(address)
        ask_for_a_squash(page, address)
        for stale in (robs, second):
            press(stale, "Merge when ready")
            expect(stale.locator("#merge")).to_contain_text("pia has already asked for this")
            expect(stale.locator("#merge")).to_contain_text("Its subject will be My subject")
            expect(stale.locator("main")).not_to_contain_text("cancelled")
    assert pull(team, number)["auto_merge"]["merge_method"] == "squash"


def test_the_merge_box_leads_through_the_queue(team):
    def sees(address, text):
        page.goto(address)
        expect(page.locator("#merge")).to_contain_text(text)
        examine(page)

    def ask(address):
        plain.goto(address)
        plain.get_by_role("button", name="Merge when ready").click()
        expect(plain.get_by_role("button", name="Cancel automatic merge")).to_be_visible()

    (_, first), (_, second) = map(team.propose, ("search", "basket"))
    with team.tab(team.pia) as page, team.tab(team.pia, java_script_enabled=False) as plain:
        sees(first, "Not ready to merge")
        ask(first)
        sees(first, "Will be merged when ready")
        make_ready(team, 1)
        passing = candidate(team, 1)

        make_ready(team, 2)
        sees(second, "The merge queue has 1 pull request")
        ask(second)
        report(team, candidate(team, 2), "failure", ["ci/build"])
        sees(second, "at position 2 of 2")

        report(team, passing)
        wait(lambda: pull(team, 2)["auto_merge_ended"])
        sees(second, "the candidate failed a required status")

"""Without JavaScript, a writer takes two pull requests through the merge queue.
Axe examines each state of the merge box."""

import pytest
from playwright.sync_api import expect

from tests.browser.colleagues import REPOSITORY, Colleagues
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


@pytest.fixture
def team(browser, tmp_path):
    with lab(access="tokens") as cluster:
        pia, rob = (Person.add(cluster, name) for name in ("pia", "rob"))
        cluster.create(REPOSITORY)
        made = Colleagues(browser, cluster.node(1).url, tmp_path, pia, rob)
        made.push("refs/heads/main")
        edit(cluster, {REPOSITORY: {"grants": {"rob": "write"}, "protect": {"HEAD": RULE}}})
        yield made


def test_the_merge_box_leads_through_the_queue(team):
    def pull(number):
        return team.call(team.pia, "GET", f"pulls/{number}")

    def report(commit, state="success", contexts=RULE["statuses"]):
        for context in contexts:
            status = {"context": context, "state": state, "target_url": "https://ci.example.org/7"}
            team.call(team.rob, "POST", f"statuses/{commit}", status | {"description": "412 tests"})

    def make_ready(number):
        team.call(team.rob, "POST", f"pulls/{number}/reviews", {"event": "APPROVE"})
        report(pull(number)["head"]["sha"])

    def candidate(number):
        return wait(lambda: pull(number)["merge_queue_entry"])["candidate"]["sha"]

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
        make_ready(1)
        passing = candidate(1)

        make_ready(2)
        sees(second, "The merge queue has 1 pull request")
        ask(second)
        report(candidate(2), "failure", ["ci/build"])
        sees(second, "at position 2 of 2")

        report(passing)
        wait(lambda: pull(2)["auto_merge_ended"])
        sees(second, "the candidate failed a required status")

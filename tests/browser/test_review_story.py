"""Three accounts take a change through a veto, a fix, a rebase, an approval and a merge.

They use Chromium and stock git behind HAProxy, and a node is killed during the review. Axe examines
each state of the pages.
"""

import re
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from playwright.sync_api import Page, expect

from tests.browser.chromium import tab
from tests.browser.examination import examine
from tests.support.cluster.balancer import balancer
from tests.support.cluster.harness import Work, git
from tests.support.cluster.lab import lab
from tests.support.cluster.people import Person, edit

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

SHOP = "acme/shop"
PULL = f"/{SHOP}/pull/1"

PRICES = '''"""Prices are in cents."""


def total(items):
    return sum(item.price * item.count for item in items)
'''
DISCOUNT = """

def discounted(price, percent):
    return price - price * percent / 100
"""
FIXED = DISCOUNT.replace(" / ", " // ")


@dataclass
class Member:
    person: Person
    page: Page
    work: Work

    def commit(self, message, path, content):
        (self.work.path / path).write_text(content)
        self.work.git("add", path)
        self.work.git("commit", "--quiet", "-m", message, GIT_AUTHOR_NAME=self.person.name)

    def press(self, name, role="button"):
        with self.page.expect_navigation():
            self.page.get_by_role(role, name=name, exact=True).click()

    def sees(self, state, *texts):
        """Checks the texts of a page, and examines it."""
        for text in texts:
            expect(self.page.locator("main"), state).to_contain_text(text)
        self.page.emulate_media(color_scheme="light")
        examine(self.page)
        self.page.set_viewport_size({"width": 1280, "height": 800})

    def report(self, state):
        status = {"context": "ci/test", "state": state, "description": "412 tests have run"}
        self.person.call("POST", f"{SHOP}/statuses/{self.work.tip()}", status)


def test_a_change_is_reviewed_and_merged_while_a_node_dies(browser, tmp_path):
    with ExitStack() as stack:
        cluster = stack.enter_context(lab(access="tokens"))
        front = stack.enter_context(balancer(cluster, tmp_path))
        roles = {"ada": "admin", "bob": "write", "carol": "write"}
        people = [Person.add(cluster, name) for name in roles]
        edit(cluster, {"acme": {"kind": "group", "members": roles}})
        cluster.create(SHOP)

        def member(person):
            url = front.url.replace("://", f"://{person.name}:{person.token}@")
            git("clone", "--quiet", f"{url}/{SHOP}.git", person.name, cwd=tmp_path)
            page = stack.enter_context(tab(browser, front.url, person.cookie()))
            return Member(person, page, Work(tmp_path / person.name))

        ada = member(people[0])
        ada.commit("Add up a cart", "prices.py", PRICES)
        ada.work.git("push", "origin", "main")
        rule = {"approvals": 1, "statuses": ["ci/test"]}
        edit(cluster, {SHOP: {"protect": {"refs/heads/main": rule}}})
        bob, carol = map(member, people[1:])

        _bob_proposes(bob)
        _carol_objects(carol)
        _ada_merges_something_else(ada, carol)
        _bob_fixes_and_rebases(bob)
        _carol_reads_the_fix(carol)

        assert all(int(each["stot"]) for each in front.nodes().values())
        cluster.kill(2)
        carol.press("Approve")
        carol.sees("approved", "Whole cents. Thank you!", "Ready to merge")
        _ada_merges(ada)
        assert front.nodes()["node-2"]["status"] == "DOWN"

        ada.work.git("fetch", "--prune")
        assert ada.work.git("show", "origin/main:prices.py").out == PRICES + FIXED
        assert "refs/remotes/origin/discounts" not in ada.work.refs()
        reviews = ada.person.call("GET", f"{SHOP}/pulls/1/reviews")
        assert [each["state"] for each in reviews] == ["CHANGES_REQUESTED", "APPROVED"]
        ada.page.goto(f"/{SHOP}/pulls?state=all")
        ada.sees("all requests", "Closed 2")


def _bob_proposes(bob):
    bob.page.goto(f"/{SHOP}/pulls")
    bob.sees("no requests", "There are no pull requests yet")
    bob.work.git("switch", "--quiet", "-c", "discounts")
    bob.commit("Add discounts", "prices.py", PRICES + DISCOUNT)
    pushed = bob.work.git("push", "--set-upstream", "origin", "discounts")
    bob.page.goto(re.search(rf"/{SHOP}/pull/new/\S+", pushed.err)[0])
    bob.page.get_by_label("Description").fill("The **spring sale** needs `discounted()`.")
    bob.page.get_by_label("As a draft").check()
    bob.sees("new request", "1 commit", "def discounted")
    bob.press("Create pull request")
    bob.sees("draft", "still a draft", "ci/test is missing")

    bob.report("failure")
    bob.press("Ready for review")
    bob.page.get_by_label("Accounts to ask for a review").fill("carol")
    bob.press("Request review")
    bob.sees("review requested", "carol is asked for a review", "ci/test has failed")


def _carol_objects(carol):
    carol.page.goto(f"/{SHOP}/pulls?q=review-requested:@me")
    carol.press("Add discounts", "link")
    carol.press("Files 1", "link")
    carol.page.get_by_role("button", name="Comment on line 9", exact=True).click()
    carol.page.locator(".draft textarea").fill("This gives fractions of a cent.")
    carol.page.get_by_label("Summary of your review").fill("Prices must stay whole numbers.")
    carol.sees("pending review", "Pending")
    carol.press("Request changes")
    carol.sees("veto", "Changes are requested by carol", "fractions of a cent")


def _ada_merges_something_else(ada, carol):
    ada.work.git("switch", "--quiet", "-c", "readme")
    ada.commit("Describe the shop", "README.md", "# Shop\n")
    ada.work.git("push", "origin", "readme")
    proposal = {"title": "Describe the shop", "head": "readme", "base": "main"}
    ada.person.call("POST", f"{SHOP}/pulls", proposal)
    ada.report("success")
    carol.person.call("POST", f"{SHOP}/pulls/2/reviews", {"event": "APPROVE"})
    ada.page.goto(f"/{SHOP}/pulls")
    ada.sees("open requests", "Approved", "Changes requested")
    ada.press("Describe the shop", "link")
    ada.press("Merge pull request")


def _bob_fixes_and_rebases(bob):
    bob.commit("Keep prices in whole cents", "prices.py", PRICES + FIXED)
    bob.work.git("push")
    bob.page.goto(PULL)
    bob.sees("fixed", "Outdated", "main has new commits", "Changes are requested by carol")
    bob.work.git("pull", "--rebase", "origin", "main")
    bob.work.git("push", "--force-with-lease")
    bob.report("success")

    bob.page.get_by_label("Reply").fill("It now rounds in our favor.")
    bob.press("Resolve")
    bob.press("Ask again: carol")
    expect(bob.page.locator("#merge")).not_to_contain_text("main has new commits")
    bob.press("Commits 2", "link")
    bob.sees("commits", "Keep prices in whole cents")


def _carol_reads_the_fix(carol):
    carol.page.goto(PULL)
    carol.press("Changes since this review", "link")
    expect(carol.page.locator(".change ins")).to_have_count(1)
    expect(carol.page.locator("main")).not_to_contain_text("README.md")
    carol.page.get_by_label("Summary of your review").fill("Whole cents. Thank you!")
    carol.sees("changes since the review", "percent // 100")


def _ada_merges(ada):
    ada.page.goto(PULL)
    ada.page.get_by_label("Merge method").select_option("squash")
    ada.page.get_by_text("Commit message").click()
    ada.page.get_by_text("Dismiss the review by carol").click()
    ada.sees("ready", "Ready to merge", "carol approved")
    ada.press("Merge pull request")
    ada.sees("merged", "ada squashed this pull request into main", "Approved by carol")
    ada.press("Delete branch")
    ada.sees("branch deleted", "The branch discounts was deleted")

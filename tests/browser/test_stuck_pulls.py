"""A pull request that cannot be merged says whom it waits for, and that person's list has it."""

from pathlib import Path
from tempfile import mkdtemp

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import tab
from tests.browser.colleagues import press
from tests.browser.examination import examine
from tests.support.cluster.people import History, Person, edit
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

OWNERS = "/solo @{owner}\n/shared @{group}\n/orphan @nobody-here\n"
RULE = {"approvals": 1, "code_owners": True}


class Shop:
    """A repository of its own, whose accounts have nothing else on their lists."""

    def __init__(self, browser, scene, folder, label):
        self._browser = browser
        self._url = scene.url
        self._folder = folder
        cluster = scene.cluster
        self.admin, self.author, self.owner, self.other = (
            Person.add(cluster, f"{label}-{role}") for role in ("admin", "author", "owner", "other")
        )
        self.group = f"{label}-team"
        self.name = f"{self.admin.name}/shop"
        members = {each.name: "read" for each in (self.owner, self.other)}
        cluster.create(self.name)
        grants = {each.name: "write" for each in (self.author, self.owner, self.other)}
        edit(cluster, {self.group: {"kind": "group", "members": members}})
        edit(cluster, {self.name: {"grants": grants}})
        self._push("main", self.admin)
        edit(cluster, {self.name: {"protect": {"refs/heads/main": RULE}}})

    def _push(self, branch, by, *paths, text="1\n"):
        history = History()
        owners = OWNERS.format(owner=self.owner.name, group=self.group)
        last = history.commit("Begin", {"CODEOWNERS": owners})
        for path in paths:
            last = history.commit("Change", {path: text}, onto=last)
        source = history.write(Path(mkdtemp(dir=self._folder)))
        by.push(source, self.name, f"main:refs/heads/{branch}")

    def propose(self, *paths, base="main", text="1\n"):
        """Returns the address of a pull request with a commit for each path."""
        branch = paths[-1]
        self._push(branch, self.author, *paths, text=text)
        body = {"title": f"Add {branch}", "head": branch, "base": base}
        return f"/{self.name}/pull/{self.call(self.author, 'POST', 'pulls', body)['number']}"

    def call(self, person, method, path, body=None):
        return person.call(method, f"{self.name}/{path}", body)

    def tab(self, person):
        return tab(self._browser, self._url, person.cookie())

    def expect_listed(self, person, why):
        with self.tab(person) as page:
            page.goto("/-/pulls")
            expect(page.locator("#waiting + ul")).to_contain_text(why)


def test_the_author_learns_of_a_conflict_while_an_automatic_merge_waits(browser, scene, tmp_path):
    shop = Shop(browser, scene, tmp_path, "clash")
    pull = shop.propose("ours")
    shop.propose("ours", "theirs", text="2\n")
    with shop.tab(shop.author) as page:
        page.goto(pull)
        press(page, "Merge when ready")
        shop.call(shop.other, "POST", "pulls/2/reviews", {"event": "APPROVE"})
        shop.call(shop.author, "PUT", "pulls/2/merge", {})
        wait(lambda: not shop.call(shop.author, "GET", "pulls/1")["auto_merge"], 60, "it has ended")
        page.goto(pull)
        expect(page.locator("#waiting")).to_contain_text("The automatic merge has ended")
        expect(page.locator("#merge")).to_contain_text("the branch conflicted with the base")
    shop.expect_listed(shop.author, "The automatic merge has ended")


def test_the_author_learns_that_the_only_owner_has_declined(browser, scene, tmp_path):
    shop = Shop(browser, scene, tmp_path, "solo")
    pull = shop.propose("solo")
    with shop.tab(shop.owner) as page:
        page.goto(pull)
        press(page, "Mark as done")
    declined = f"{shop.owner.name} declined to review it"
    shop.expect_listed(shop.author, declined)
    with shop.tab(shop.author) as page:
        page.goto(pull)
        expect(page.locator("#waiting")).to_contain_text(f"Waiting for you: {declined}")
        examine(page)


def test_the_others_of_a_group_stay_asked_after_one_has_commented(browser, scene, tmp_path):
    shop = Shop(browser, scene, tmp_path, "pair")
    pull = shop.propose("shared")
    shop.call(shop.owner, "POST", "pulls/1/reviews", {"event": "COMMENT", "body": "Why?"})
    shop.expect_listed(shop.other, f"A review by {shop.group} is requested")
    with shop.tab(shop.author) as page:
        page.goto(pull)
        expect(page.locator("#waiting")).to_contain_text(f"Waiting for {shop.group}")


def test_the_reviewer_is_asked_again_when_the_lower_request_has_landed(browser, scene, tmp_path):
    shop = Shop(browser, scene, tmp_path, "stack")
    shop.propose("lower")
    upper = shop.propose("lower", "upper", base="lower")
    for number in (1, 2):
        shop.call(shop.other, "POST", f"pulls/{number}/reviews", {"event": "APPROVE"})
    shop.call(shop.author, "PUT", "pulls/1/merge", {})
    shop.call(shop.author, "DELETE", "git/refs/heads/lower")
    shop.expect_listed(shop.other, "Changed since you approved")
    with shop.tab(shop.author) as page:
        page.goto(upper)
        expect(page.locator("#waiting")).to_contain_text(f"Waiting for {shop.other.name}")
        expect(page.locator("#waiting")).not_to_contain_text("Waiting for you")


def test_the_admins_are_named_and_asked_in_place_of_a_missing_owner(browser, scene, tmp_path):
    shop = Shop(browser, scene, tmp_path, "orphan")
    pull = shop.propose("orphan")
    shop.expect_listed(shop.admin, "Your review is requested")
    with shop.tab(shop.author) as page:
        page.goto(pull)
        expect(page.locator("#waiting")).to_contain_text(f"Waiting for {shop.admin.name}")
        expect(page.locator("#merge")).to_contain_text(f"an admin, such as {shop.admin.name}")

"""Two colleagues and a repository, for the tests of pull requests in the browser.
Each test opens pull requests of its own."""

from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

from tests.browser.chromium import tab
from tests.support.cluster.people import History, Person, edit

REPOSITORY = "pia/shop"
START = {"text": "one\ntwo\n", "run.sh": "#!/bin/sh\necho\n"}


@dataclass(frozen=True)
class Colleagues:
    """Pia proposes, and Rob reviews."""

    browser: object
    url: str
    folder: Path
    pia: Person
    rob: Person

    def tab(self, person, **options):
        return tab(self.browser, self.url, person.cookie(), **options)

    def push(self, branch, *commits, by=None):
        """Moves a branch to these commits, which follow the first one of ``main``."""
        history = History()
        last = history.commit("Begin", START)
        for files in commits:
            last = history.commit("Change", files, branch="work", onto=last)
        source = history.write(Path(mkdtemp(dir=self.folder)))
        (by or self.pia).push(source, REPOSITORY, f"+{'work' if commits else 'main'}:{branch}")

    def propose(self, branch, *commits, base="main", **more):
        """Returns the number of a new pull request, and the address of its page."""
        self.push(f"refs/heads/{branch}", *commits or [{branch: "1\n2\n3\n"}])
        body = {"title": f"Add {branch}", "head": branch, "base": base, **more}
        number = self.call(self.pia, "POST", "pulls", body)["number"]
        return number, f"/{REPOSITORY}/pull/{number}"

    def call(self, person, method, path, body=None):
        return person.call(method, f"{REPOSITORY}/{path}", body)

    def texts(self, path):
        return [each["body"] for each in self.call(self.pia, "GET", path)]


@cache
def _people(cluster):
    pia = Person.add(cluster, "pia")
    rob = Person.add(cluster, "rob")
    cluster.create(REPOSITORY)
    edit(cluster, {REPOSITORY: {"grants": {"rob": "write"}}})
    return pia, rob


def colleagues(browser, scene, folder):
    made = Colleagues(browser, scene.url, folder, *_people(scene.cluster))
    made.push("refs/heads/main")
    return made


def press(page, name):
    """Presses a button that sends a form, and waits for the next page."""
    page.evaluate("delete document.documentElement.dataset.arrival")
    page.get_by_role("button", name=name, exact=True).first.click()
    page.wait_for_selector("html[data-arrival]", state="attached")

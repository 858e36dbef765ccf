"""The two servers, each with the pull requests and a signed-in reviewer's tab."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from playwright.sync_api import Browser, Page

from bench.pulls.seeds import AUTHOR, REVIEWER
from bench.pulls.servers import GITEA_QUIET_S, GiteaRepository, Repository, on_nodes
from bench.review.changes import Source
from node.cli.client.rest import request
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.lab import Lab
from tests.support.values.access import user

NAME = "app"
WAIT_MS = 120_000

_NOTE_USABLE = """window.usable = new Promise((done) => addEventListener("load", () =>
    requestAnimationFrame(() => setTimeout(() => done(performance.now())))))"""
_EXPAND = """async ([button, line]) => {
    const count = () => document.querySelectorAll(line).length;
    const painted = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    const chosen = document.querySelector(button);
    chosen.scrollIntoView({block: "center"});
    await new Promise((done) => setTimeout(done, 500));
    const before = count();
    const began = performance.now();
    await new Promise((done) => {
        new MutationObserver((_, observer) => {
            if (count() < before + 15) return;
            observer.disconnect();
            done();
        }).observe(document.body, {childList: true, subtree: true});
        chosen.click();
    });
    await painted();
    return performance.now() - began;
}"""


@dataclass(frozen=True)
class Site:
    repository: Repository
    url: str
    page: Page
    expander: str
    """Selects the buttons that show 20 lines above a hunk."""
    line: str

    def propose(self, source: Source, names: Sequence[str]) -> dict[str, str]:
        """Returns the address of the files of each new pull request."""
        self.repository.push(source, f"review/{names[0]}-base:refs/heads/main")
        self.repository.push(source, "refs/heads/review/*")
        time.sleep(GITEA_QUIET_S)
        role = "write" if isinstance(self.repository, GiteaRepository) else "push"
        self.repository.call("PUT", f"collaborators/{REVIEWER}", {"permission": role})
        pulls = f"{self.url}/{self.repository.name}/{self.repository.page_path}"
        addresses = {}
        for name in names:
            body = {"title": "Work", "base": f"review/{name}-base", "head": f"review/{name}"}
            addresses[name] = (
                f"{pulls}/{self.repository.call('POST', 'pulls', body)['number']}/files"
            )
        return addresses

    def open(self, address: str) -> float:
        """Returns the milliseconds until the first frame after the page's scripts have run."""
        self.page.goto("about:blank")
        answer = self.page.goto(address)
        assert answer is not None
        assert answer.ok, address
        took_ms = float(self.page.evaluate("usable"))
        assert self.page.locator(self.line).first.is_visible(), address
        return took_ms

    def finish_loading(self) -> float:
        """Waits for the files that a node's page loads by itself.
        Returns the milliseconds since the page was asked for."""
        self.page.locator("details[open] > .deferred").last.wait_for(state="detached")
        return float(self.page.evaluate("performance.now()"))

    def expand(self) -> float:
        """The click comes without a pointer, so nothing is fetched ahead."""
        return float(self.page.evaluate(_EXPAND, [self.expander, self.line]))


@contextmanager
def _tab(browser: Browser) -> Iterator[Page]:
    with browser.new_context(viewport={"width": 1440, "height": 900}) as context:
        context.set_default_timeout(WAIT_MS)
        context.add_init_script(_NOTE_USABLE)
        yield context.new_page()


@contextmanager
def ours(cluster: Lab, browser: Browser) -> Iterator[Site]:
    url = cluster.nodes[-1].url
    accounts = {AUTHOR: user(AUTHOR, admin=True), REVIEWER: user(REVIEWER)}
    assert request(url, "PATCH", "/access", body=accounts).ok
    with _tab(browser) as page:
        page.goto(f"{url}/-/sign-in")
        page.fill("[name=token]", f"{REVIEWER}-all")
        with page.expect_navigation():
            page.keyboard.press("Enter")
        yield Site(on_nodes(cluster, NAME), url, page, ".gap .up", ".diff [data-n]")


@contextmanager
def theirs(server: Gitea, browser: Browser) -> Iterator[Site]:
    repository = GiteaRepository(server, NAME)
    with _tab(browser) as page:
        page.goto(f"{server.url}/user/login")
        page.fill("[name=user_name]", REVIEWER)
        page.fill("[name=password]", server.password)
        with page.expect_navigation():
            page.keyboard.press("Enter")
        expander = '.code-expander-button[hx-get*="direction=up"]'
        yield Site(repository, server.url, page, expander, ".code-diff tr")

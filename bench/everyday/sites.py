"""The two servers, each with the history, its pull requests and a signed-in client."""

import os
import subprocess
import time
from collections.abc import Sequence
from functools import partial
from itertools import cycle

import urllib3

from bench.everyday.history import History
from bench.pulls.pages import Browser
from bench.pulls.seeds import AUTHOR, REVIEWER
from bench.pulls.servers import GITEA_QUIET_S, GiteaRepository, Repository
from bench.pulls.servers import on_nodes as repository_on_nodes
from bench.rounds import Work
from node.cli.client.rest import request
from node.cluster.housekeeping.indexes import GRAPH_LAG
from node.common.commit_graph import is_sound
from node.config import Config
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.lab import Lab
from tests.support.values.access import user
from tests.support.waiting import wait

NAME = "app"
INDEXES_S = 600
GRAPH_OBJECTS = GRAPH_LAG * Config.model_fields["bitmap_objects"].default


class Site:
    """Prepares requests. The work that it returns reads the whole answer, but does not parse it."""

    def __init__(
        self, repository: Repository, urls: Sequence[str], token: str, browser: Browser
    ) -> None:
        self.repository = repository
        self.pulls: list[int] = []
        """The number of each round's pull request."""
        self._urls = cycle(urls)
        self._browser = browser
        self._http = urllib3.PoolManager(
            headers={"Authorization": f"token {token}"}, retries=False, timeout=120
        )

    def either[T](self, ours: T, theirs: T) -> T:
        return theirs if isinstance(self.repository, GiteaRepository) else ours

    def page(self, path: str) -> Work:
        return partial(self._browser.get, f"{next(self._urls)}/{self.repository.name}/{path}")

    def api(self, path: str, method: str = "GET", body: object = None) -> Work:
        """A path without a leading slash is relative to the repository."""
        if not path.startswith("/"):
            path = f"/repos/{self.repository.name}/{path}".removesuffix("/")
        url = next(self._urls) + self.repository.prefix + path

        def call() -> None:
            answer = self._http.request(method, url, json=body)
            assert answer.status < 300, (url, answer.status, answer.data)

        return call

    def load(self, history: History) -> None:
        """Pushes the history, and opens a reviewed pull request for each round."""
        repository = self.repository
        branches = ["HEAD:refs/heads/main"]
        for each in history.samples:
            branches.append(f"{each.base}:refs/heads/base-{each.number}")
            branches.append(f"{each.proposed}:refs/heads/topic-{each.number}")
        repository.push(history, branches[0])
        repository.push(history, *branches[1:])
        time.sleep(self.either(0, GITEA_QUIET_S))
        role = self.either("push", "write")
        repository.call("PUT", f"collaborators/{REVIEWER}", {"permission": role})

        for each in history.samples:
            sides = {"base": f"base-{each.number}", "head": f"topic-{each.number}"}
            number = repository.call("POST", "pulls", {"title": "Work", **sides})["number"]
            comments = [
                {"path": path, repository.line_field: line, "body": f"Is `{path}` **tested**?"}
                for path, line in each.lines
            ]
            review = {
                "event": "COMMENT",
                "commit_id": each.proposed,
                "body": f"I have read {each.proposed}.",
                "comments": comments,
            }
            repository.call("POST", f"pulls/{number}/reviews", review, REVIEWER)
            self.pulls.append(number)


def on_nodes(cluster: Lab, history: History) -> Site:
    urls = [node.url for node in cluster.nodes]
    accounts = {AUTHOR: user(AUTHOR, admin=True), REVIEWER: user(REVIEWER)}
    assert request(urls[0], "PATCH", "/access", body=accounts).ok
    token = f"{AUTHOR}-all"
    browser = Browser()
    browser.sign_in(urls[0], "/-/sign-in", {"token": token})
    site = Site(repository_on_nodes(cluster, NAME), urls, token, browser)
    site.load(history)

    def have_graphs() -> bool:
        folders = (next(node.folder.rglob(f"{NAME}.git")) for node in cluster.nodes)
        return all(map(is_sound, folders))

    if history.objects >= GRAPH_OBJECTS:
        wait(have_graphs, INDEXES_S, "every node has a commit-graph", 1)
    return site


def on_gitea(server: Gitea, history: History) -> Site:
    browser = Browser()
    browser.sign_in(server.url, "/user/login", {"user_name": AUTHOR, "password": server.password})
    site = Site(GiteaRepository(server, NAME), [server.url], server.token, browser)
    site.load(history)

    folder = next(server.folder.rglob(f"{NAME}.git"))
    environment = {"HOME": str(server.folder), "PATH": os.environ["PATH"]}
    for words in ("repack -adbq", "commit-graph write --reachable --changed-paths"):
        command = ["git", *words.split()]
        subprocess.run(command, cwd=folder, env=environment, user=folder.owner(), check=True)
    return site

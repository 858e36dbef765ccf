"""A repository with requests, on the nodes or on Gitea."""

import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

import urllib3

from bench.github_api import COMMITS, path_of, repository
from bench.pulls.seeds import AUTHOR, READER, REVIEWER
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.harness import git
from tests.support.cluster.lab import Lab
from tests.support.cluster.remote import Remote
from tests.support.waiting import wait

WARM_UP = 3
"""A round has five or seven calls, so three rounds bring each operation to each node."""

PAGE = 30
AT_ONCE = 20
QUIET_S = 0.08
GITEA_QUIET_S = 2.5
"""Gitea's queues begin their work up to two seconds after a write."""


class Source:
    """A bare repository with ``main``, and with branches to propose."""

    def __init__(self, folder: Path, branches: int) -> None:
        files = ({path_of(n): f"value = {n}\n" * 150} for n in range(COMMITS))
        self.git = partial(git, cwd=repository(folder / "source", files))
        chain = self.git("rev-list", "-n11", "main").out.split()
        self.main = chain[0]
        self.branches = [f"topic-{number}" for number in range(branches)]
        lines = []
        for number, branch in enumerate(self.branches):
            text = f"value = {number}\n" * 150 + "# more\n"
            lines += [
                f"commit refs/heads/{branch}",
                "committer Ada <ada@example.org> 1800000000 +0000\ndata 4\nWork",
                f"from {chain[1 + number % 10]}",
                f"M 644 inline {path_of(number)}\ndata {len(text)}\n{text}",
                f"M 644 inline {branch}\ndata {len(branch)}\n{branch}",
            ]
        self.git("fast-import", stdin="\n".join(lines).encode())
        self.tips = dict(
            zip(self.branches, self.git("rev-parse", *self.branches).out.split(), strict=True)
        )

    def squashed(self, count: int) -> list[str]:
        """Returns new commits that each change a file of ``main``, and that no branch has."""
        lines = []
        for number in range(count):
            text = f"value = {number % COMMITS}\n" * 150 + f"# change {number}\n"
            lines += [
                f"commit refs/squashed/last\nmark :{number + 1}",
                "committer Ada <ada@example.org> 1800000000 +0000\ndata 4\nDone",
                f"from {self.main}",
                f"M 644 inline {path_of(number % COMMITS)}\ndata {len(text)}\n{text}",
                f"get-mark :{number + 1}",
            ]
        return self.git(
            "fast-import", "--force", stdin="\n".join([*lines, ""]).encode()
        ).out.split()


class Repository:
    """A repository on a server with GitHub's routes. It keeps the times of its operations."""

    prefix = "/api/v3"
    approval = "APPROVE"
    page_path = "pull"
    line_field = "line"

    def __init__(self, urls: Sequence[str], tokens: Mapping[str, str], name: str) -> None:
        self.name = f"{AUTHOR}/{name}"
        self.remotes = [
            Remote(f"{url}/{self.name}.git", {"Authorization": f"token {tokens[AUTHOR]}"})
            for url in urls
        ]
        self.ms = defaultdict[str, list[float]](list)
        self._urls = cycle(urls)
        self._tokens = tokens
        self._http = urllib3.PoolManager(retries=False, timeout=120, maxsize=AT_ONCE)
        self._require(self._send("POST", "/user/repos", {"name": name, "private": True}))

    def push(self, source: Source, *words: str) -> None:
        remote = self.remotes[0]
        source.git(*remote.git_options, "push", "--quiet", remote.url, *words)

    def protect(self) -> None:
        self.call("PUT", f"collaborators/{REVIEWER}", {"permission": "push"})
        self.call("PUT", f"collaborators/{READER}", {"permission": "pull"})
        rule = {
            "required_pull_request_reviews": {"required_approving_review_count": 1},
            "enforce_admins": True,
            "required_status_checks": None,
            "restrictions": None,
        }
        self.call("PUT", "branches/main/protection", rule)

    def land(self, branch: str, head: str) -> None:
        """Takes a branch through four timed operations."""
        number = self.timed("open", partial(self.open, branch))
        self.await_mergeable(number)
        files = self.timed("list files", partial(self.call, "GET", f"pulls/{number}/files"))
        assert len(files) == 2, files
        self.timed("approve", partial(self.approve, number, head))
        self._require(self.timed("merge", partial(self.merge, number)))
        assert self.call("GET", f"pulls/{number}")["merged"]

    def propose(self, source: Source, branch: str) -> None:
        """Times a reader's push of a branch that the server lacks, including git's own work."""
        headers = {"Authorization": f"token {self._tokens[READER]}"}
        remote = Remote(f"{next(self._urls)}/{self.name}.git", headers)
        words = (*remote.git_options, "push", remote.url, f"{branch}:refs/for/main/{branch}")
        self.timed("propose", partial(source.git, *words))
        (opened,) = self.call("GET", "pulls?state=open")
        assert opened["head"]["sha"] == source.tips[branch], opened
        self.call("PATCH", f"pulls/{opened['number']}", {"state": "closed"})

    def list_pages(self) -> None:
        for state in ("open", "all"):
            path = f"pulls?state={state}&per_page={PAGE}"
            page = self.timed(f"first page, {state}", partial(self.call, "GET", path))
            assert len(page) == PAGE

    def open(self, branch: str) -> int:
        body = {"title": f"Add {branch}", "head": branch, "base": "main"}
        return int(self.call("POST", "pulls", body)["number"])

    def await_mergeable(self, number: int) -> None:
        """A node has no background work to wait for."""

    def approve(self, number: int, head: str) -> None:
        body = {"event": self.approval, "commit_id": head, "body": "Read it."}
        self.call("POST", f"pulls/{number}/reviews", body, REVIEWER)

    def merge(self, number: int) -> urllib3.BaseHTTPResponse:
        return self._send("PUT", f"/repos/{self.name}/pulls/{number}/merge", {})

    def timed(self, what: str, work: Callable[[], Any]) -> Any:
        time.sleep(QUIET_S)
        began = time.perf_counter()
        result = work()
        self.ms[what].append(1000 * (time.perf_counter() - began))
        return result

    def median_ms(self, what: str) -> float:
        return statistics.median(self.ms[what][WARM_UP:])

    def call(self, method: str, path: str, body: object = None, by: str = AUTHOR) -> Any:
        return self._require(self._send(method, f"/repos/{self.name}/{path}", body, by))

    def _send(
        self, method: str, path: str, body: object, by: str = AUTHOR
    ) -> urllib3.BaseHTTPResponse:
        headers = {"Authorization": f"token {self._tokens[by]}"}
        url = next(self._urls) + self.prefix + path
        return self._http.request(method, url, json=body, headers=headers)

    @staticmethod
    def _require(answer: urllib3.BaseHTTPResponse) -> Any:
        assert answer.status < 300, (answer.url, answer.status, answer.data)
        return answer.json() if answer.data else None


class GiteaRepository(Repository):
    prefix = "/api/v1"
    approval = "APPROVED"
    page_path = "pulls"
    line_field = "new_position"

    def __init__(self, server: Gitea, name: str) -> None:
        tokens = {each: self._add_account(server, each) for each in (REVIEWER, READER)}
        super().__init__([server.url], {AUTHOR: server.token, **tokens}, name)

    def _add_account(self, server: Gitea, login: str) -> str:
        """Returns its token."""
        account = {"username": login, "email": f"{login}@example.org"}
        password = {"password": server.password, "must_change_password": False}
        server.call("POST", "/admin/users", account | password)
        made = urllib3.request(
            "POST",
            f"{server.url}{self.prefix}/users/{login}/tokens",
            json={"name": "bench", "scopes": ["all"]},
            headers=urllib3.make_headers(basic_auth=f"{login}:{server.password}"),
        )
        return str(self._require(made)["sha1"])

    def protect(self) -> None:
        time.sleep(GITEA_QUIET_S)
        self.call("PUT", f"collaborators/{REVIEWER}", {"permission": "write"})
        self.call("PUT", f"collaborators/{READER}", {"permission": "read"})
        self.call("POST", "branch_protections", {"rule_name": "main", "required_approvals": 1})

    def land(self, branch: str, head: str) -> None:
        super().land(branch, head)
        time.sleep(GITEA_QUIET_S)

    def propose(self, source: Source, branch: str) -> None:
        super().propose(source, branch)
        time.sleep(GITEA_QUIET_S)

    def await_mergeable(self, number: int) -> None:
        wait(lambda: self.call("GET", f"pulls/{number}")["mergeable"], 90, "Gitea can merge", 0.2)

    def merge(self, number: int) -> urllib3.BaseHTTPResponse:
        return self._send("POST", f"/repos/{self.name}/pulls/{number}/merge", {"Do": "merge"})


def on_nodes(cluster: Lab, name: str) -> Repository:
    tokens = {each: f"{each}-all" for each in (AUTHOR, REVIEWER, READER)}
    return Repository([node.url for node in cluster.nodes], tokens, name)

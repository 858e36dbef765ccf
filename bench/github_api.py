"""Compares the GitHub API of three nodes with one Gitea, request by request:
``python -m bench.github_api --gitea PATH``.

Both get the same repository, a token and one connection. No read is repeated, so neither answers
from a cache of responses.
"""

import argparse
import statistics
import tempfile
import time
from collections import defaultdict
from pathlib import Path

import urllib3

from node.cli.client.rest import request
from tests.support.cluster.gitea import gitea
from tests.support.cluster.harness import git
from tests.support.cluster.lab import lab, machine, tell
from tests.support.github import file

WARM_UP = 3
FOLDERS = 50
COMMITS = 1000
STATUS = {"state": "success", "context": "ci/test", "target_url": "https://ci.example.org/42"}


class Server:
    def __init__(self, url, prefix, token):
        self.url = url
        self.prefix = prefix
        self.authorization = f"token {token}"
        self.http = urllib3.PoolManager(
            headers={"Authorization": self.authorization}, retries=False, timeout=60
        )
        self.ms = defaultdict(list)

    def call(self, what, method, path, body=None):
        began = time.perf_counter()
        answer = self.http.request(method, self.url + self.prefix + path, json=body)
        self.ms[what].append(1000 * (time.perf_counter() - began))
        assert answer.status < 300, (path, answer.status, answer.data)
        return answer.json()

    def load(self, source):
        self.call("", "POST", "/user/repos", {"name": source.name, "private": True})
        header = f"http.extraHeader=Authorization: {self.authorization}"
        git("-c", header, "push", f"{self.url}/bench/{source.name}.git", "main", cwd=source)


def path_of(number):
    return f"src/package{number % FOLDERS}/module{number}.py"


def repository(path, commits):
    """Creates a bare repository. ``commits`` yields the files that each commit writes."""
    lines = []
    for number, files in enumerate(commits):
        lines.append(
            f"commit refs/heads/main\ncommitter Ada <ada@example.org> {1700000000 + number} +0000\n"
            "data 4\nWork"
        )
        lines += (f"M 644 inline {name}\ndata {len(text)}\n{text}" for name, text in files.items())
    git("init", "--bare", str(path), cwd=path.parent)
    git("fast-import", cwd=path, stdin="\n".join(lines).encode())
    return path


def compare(servers, folder, rounds):
    source = repository(
        folder / "app", ({path_of(n): f"value = {n}\n" * 150} for n in range(COMMITS))
    )
    for server in servers:
        server.load(source)
    time.sleep(3)  # Gitea registers a push in the background
    for number in range(WARM_UP + rounds):
        path = f"/repos/bench/app/contents/{path_of(number)}"
        for server in servers[:: 1 if number % 2 else -1]:
            sha = server.call("read a file", "GET", path)["sha"]
            assert (
                len(server.call("list a folder", "GET", path.rpartition("/")[0]))
                == COMMITS // FOLDERS
            )
            # Gitea's cheapest form.
            query = "per_page=30&limit=30&stat=false&files=false&verification=false"
            assert (
                len(server.call("list 30 commits", "GET", f"/repos/bench/app/commits?{query}"))
                == 30
            )
            made = server.call(
                "commit a file", "PUT", path, file(f"other = {number}\n" * 150, sha=sha)
            )
            time.sleep(0.3)  # wait for the work that the server does after responding
            server.call(
                "write a status",
                "POST",
                f"/repos/bench/app/statuses/{made['commit']['sha']}",
                STATUS,
            )
            time.sleep(0.1)
    return {
        what: [round(statistics.median(each.ms[what][WARM_UP:]), 1) for each in servers]
        for what in servers[0].ms
        if what
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gitea", default="gitea", help="the program")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, lab(options.broker, access="tokens") as cluster:
        url = cluster.node(1).url
        assert request(url, "PATCH", "/access", body={"bench": {"kind": "user"}}).ok
        token = request(
            url, "POST", "/tokens", body={"for": "bench", "name": "bench", "may": "all"}
        ).body["token"]
        ours = Server(url, "/api/v3", token)
        with gitea(options.gitea) as started:
            theirs = Server(started.url, "/api/v1", started.token)
            version = theirs.call("", "GET", "/version")["version"]
            medians = compare([ours, theirs], Path(folder), options.rounds)
    lines = [
        f"{what:16} {a:7} ms   Gitea {version} {b:7} ms   ratio {a / b:.2f}"
        for what, (a, b) in medians.items()
    ]
    tell({"median_ms": medians, "gitea": version, **machine()}, options.json, "\n".join(lines))


if __name__ == "__main__":
    main()

"""The three servers that are compared. Each holds the same repository, with its indexes."""

import http.client
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import urllib3

from node.cli.client.rest import request
from node.common.commit_graph import is_sound
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import Lab
from tests.support.waiting import wait

NAME = "bench/large"
ANSWER_S = 900
INDEXES_S = 3600
READ_BYTES = 1024**2
CHECKED_BYTES = 9 * 1024**2

_CUT_SHORT = re.compile(
    rb'Blame timed out|id="unfinished"|There was no time|Results may be incomplete'
    rb"|Too large to show"
)


@dataclass(frozen=True, slots=True)
class Answer:
    seconds: float
    fault: str = ""
    """The status of a refusal, or "cut short"."""


class Plain:
    """Git itself, on a copy with a bitmap and a commit-graph with changed paths."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        if not (folder / "objects/info/commit-graph").exists():
            self.output("commit-graph", "write", "--reachable", "--changed-paths")
        if not any(folder.glob("objects/pack/*.bitmap")):
            self.output("multi-pack-index", "write", "--bitmap")

    def output(self, *words: str) -> str:
        command = ["git", "-C", str(self.folder), *words]
        return subprocess.check_output(command, text=True, errors="replace")

    def run(self, *words: str, stdin: bytes = b"") -> Answer:
        command = ["git", "-C", str(self.folder), "-c", "uploadpack.allowFilter=true", *words]
        began = time.perf_counter()
        done = subprocess.run(
            command,
            input=stdin,
            stdout=subprocess.DEVNULL,
            env={**os.environ, "GIT_PROTOCOL": "version=2"},
            check=False,
        )
        assert done.returncode in (0, 1), words
        return Answer(time.perf_counter() - began)


@dataclass(frozen=True, slots=True)
class Client:
    """One person's browser and token."""

    url: str
    token: str
    cookie: str = ""

    def page(self, path: str) -> Answer:
        return self._ask(f"/{NAME}{path}", {"Accept": "text/html", "Cookie": self.cookie})

    def api(self, version: str, path: str) -> Answer:
        return self._ask(f"/api/{version}/repos/{NAME}{path}", self._authorization)

    def fetch(self, body: bytes) -> Answer:
        """Reads the whole response, but does not index its pack."""
        headers = {
            **self._authorization,
            "Git-Protocol": "version=2",
            "Content-Type": "application/x-git-upload-pack-request",
        }
        return self._ask(f"/{NAME}.git/git-upload-pack", headers, body)

    @property
    def remote(self) -> str:
        return f"{self.url}/{NAME}.git".replace("://", f"://bench:{self.token}@")

    @property
    def _authorization(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"}

    def _ask(self, path: str, headers: Mapping[str, str], body: bytes | None = None) -> Answer:
        began = time.perf_counter()
        connection = http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=ANSWER_S)
        with closing(connection):
            connection.request("POST" if body else "GET", path, body, dict(headers))
            response = connection.getresponse()
            start = response.read(CHECKED_BYTES)
            while response.read(READ_BYTES):
                pass
        seconds = time.perf_counter() - began
        if response.status != 200:
            return Answer(seconds, str(response.status))
        whole = b"packfile\n" in start if body else not _CUT_SHORT.search(start)
        return Answer(seconds, "" if whole else "cut short")


def signed_in(cluster: Lab, account: str) -> Client:
    """Creates an account that may write to the repository, and signs it in at the first node."""
    url = cluster.node(1).url
    records = {account: {"kind": "user", "admin": True}}
    assert request(url, "PATCH", "/access", body=records).ok
    wanted = {"for": account, "name": "bench", "may": "all"}
    token = request(url, "POST", "/tokens", body=wanted).body["token"]
    form = {
        "Accept": "text/html",
        "Origin": url,
        "Content-Type": "application/x-www-form-urlencoded",
    }
    response = urllib3.request(
        "POST", f"{url}/-/sign-in", body=f"token={token}", headers=form, redirect=False, timeout=60
    )
    return Client(url, token, response.headers["set-cookie"].partition(";")[0])


def import_into(cluster: Lab, source: Path) -> dict[str, float]:
    """Returns the seconds of the import, and those until every node has both indexes."""
    command = [sys.executable, "-P", "-m", "node", "-C", str(cluster.home.folder)]
    began = time.perf_counter()
    subprocess.run([*command, "repo", "import", str(source), NAME], stdout=sys.stderr, check=True)
    imported = time.perf_counter()

    def has_indexes(folder: Path) -> bool:
        bitmaps = folder.glob("**/objects/pack/*.bitmap")
        return any(is_sound(bitmap.parents[2]) for bitmap in bitmaps)

    def all_have_indexes() -> bool:
        return all(has_indexes(node.folder) for node in cluster.nodes)

    wait(all_have_indexes, INDEXES_S, "every node has a bitmap and a commit-graph", 1)
    return {"import": imported - began, "indexes after that": time.perf_counter() - imported}


@contextmanager
def gitea_with(program: str, plain: Plain) -> Iterator[Client]:
    """Runs Gitea, which adopts a copy of the plain repository. Its pages are read as a guest."""
    with gitea(program, admin=True) as started:
        started.adopt(NAME, plain.folder)
        started.call("PATCH", f"/repos/{NAME}", {"private": False})
        yield Client(started.url, started.token)

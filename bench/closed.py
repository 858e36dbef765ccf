"""Measures what access control costs clients, for ``bench.access``. Each figure is the median over pairs of requests, one to a
cluster with access control and one to an open cluster. Clients are stock git with ``credential-store``, a typical setup.
"""

import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from unittest.mock import patch

import msgspec

from node.access.records import User
from node.access.tokens import Token, new_secret, sha256_of
from node.command.client import NodeSilent, get, request
from node.command.local.home import Home
from node.command.local.init import init
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.lab import Lab, lab, spread
from tests.support.cluster.stock_git import git
from tests.support.values.certificates import certify
from tests.support.waiting import wait

PAIRS = 100
ACCOUNTS, TOKENS_EACH, PATCHED = 2_000, 10, 40
REVOKED = 1_000
CLONED_MB, CLONES = 500, 3

PRIVATE = "bench/private"
PUSHER = "pusher"


def clients(folder: Path) -> dict[str, float]:
    """Measures pushes, ``ls-remote`` and revocations."""
    with ExitStack() as stack:
        opened, closed = stack.enter_context(lab()), stack.enter_context(lab(access="tokens"))
        secrets = fill(closed)
        sides = [Side(folder / "open", opened, ""), Side(folder / "closed", closed, secrets[PUSHER, 0])]
        free = pairs(sides, lambda side: side.push("refs/heads/topic"))
        checked = pairs(sides, lambda side: side.push("refs/heads/main"))
        listed = pairs(sides, Side.list_refs)
        sides[1].send_unasked(secrets[PUSHER, 0])
        unasked = pairs(sides, lambda side: side.push("refs/heads/topic"))
        unasked_checked = pairs(sides, lambda side: side.push("refs/heads/main"))
        served_ms, refused_ms = zip(*revocations(closed, secrets), strict=True)
    return {
        "push_ratio": median(theirs / mine for mine, theirs in free),
        "push_checked_more_ms": 1000 * median(theirs - mine for mine, theirs in checked),
        "push_unasked_ratio": median(theirs / mine for mine, theirs in unasked),
        "push_unasked_checked_more_ms": 1000 * median(theirs - mine for mine, theirs in unasked_checked),
        "ls_remote_more_ms": 1000 * median(theirs - mine for mine, theirs in listed),
        "last_served_p99_ms": spread(served_ms)["p99"],
        "refused_p99_ms": spread(refused_ms)["p99"],
    }


def fill(closed: Lab) -> dict[tuple[str, int], str]:
    """Creates accounts with their tokens, and returns the secrets."""
    secrets = {}
    names = [PUSHER, *(f"account-{number}" for number in range(1, ACCOUNTS))]
    for first in range(0, ACCOUNTS, PATCHED):
        records = {}
        for name in names[first : first + PATCHED]:
            tokens = {}
            for number in range(TOKENS_EACH):
                secret = secrets[name, number] = new_secret(random.randbytes(24))
                tokens[f"token-{number}"] = Token(sha256_of(secret), "write")
            records[name] = msgspec.to_builtins(User(tokens=tokens))
        answer = request(closed.node(1).url, "PATCH", "/access", body=records)
        assert answer.ok, answer
    return secrets


class Side:
    """One cluster, and a working copy that pushes to its first node."""

    def __init__(self, home: Path, cluster: Lab, secret: str) -> None:
        self._home, self._work = home, home / "work"
        home.mkdir()
        url = cluster.node(1).url
        cluster.create(PRIVATE)
        if secret:
            assert request(url, "PATCH", "/access", body={PRIVATE: {"grants": {PUSHER: "write"}}}).ok
            (home / ".gitconfig").write_text("[credential]\n\thelper = store\n")
            (home / ".git-credentials").write_text(url.replace("://", f"://{PUSHER}:{secret}@") + "\n")
        self.url = f"{url}/{PRIVATE}.git"
        git(home, home, "init", "--quiet", str(self._work))
        self.push("refs/heads/main")
        self.push("refs/heads/topic")

    def send_unasked(self, secret: str) -> None:
        """Makes git send the token up front, which avoids the initial 401 and the credential helper."""
        (self._home / ".gitconfig").write_text(f"[http]\n\textraHeader = Authorization: Bearer {secret}\n")

    def push(self, ref: str) -> float:
        """Pushes one small commit, and returns the seconds it took."""
        git(self._home, self._work, "commit", "--quiet", "--allow-empty", "--message", "more")
        began = time.perf_counter()
        git(self._home, self._work, "push", "--quiet", self.url, f"HEAD:{ref}")
        return time.perf_counter() - began

    def list_refs(self) -> float:
        began = time.perf_counter()
        git(self._home, self._home, "ls-remote", "--quiet", "--exit-code", self.url, "refs/heads/main")
        return time.perf_counter() - began


def pairs(sides: Sequence[Side], take: Callable[[Side], float]) -> list[tuple[float, float]]:
    """Returns pairs of times (open, closed), alternating which side goes first."""
    found = []
    for number in range(PAIRS + 1):
        order = sides if number % 2 else sides[::-1]
        times = {id(side): take(side) for side in order}
        found.append((times[id(sides[0])], times[id(sides[1])]))
    return found[1:]


def revocations(closed: Lab, secrets: dict[tuple[str, int], str]) -> list[tuple[float, float]]:
    """Returns two times for each revocation, in milliseconds from its response: until the token was last accepted, and until
    the last node's refusal arrived. A node has to consult a majority before it refuses."""

    def refused(url: str, secret: str) -> tuple[float, float]:
        served_at = 0.0
        while get_as(url, secret) == 200:
            served_at = time.perf_counter()
            time.sleep(0.005)  # polling without a pause would take CPU time from the nodes
        return served_at, time.perf_counter()

    times, urls = [], [node.url for node in closed.nodes]
    with ThreadPoolExecutor(len(urls)) as pool:
        for number, (name, token) in enumerate(random.sample([each for each in secrets if each[0] != PUSHER], REVOKED)):
            patched = {name: {"tokens": {f"token-{token}": None}}}
            answer = request(urls[number % len(urls)], "PATCH", "/access", body=patched)
            answered = time.perf_counter()
            assert answer.ok, answer
            served, ends = zip(*pool.map(refused, urls, [secrets[name, token]] * len(urls)), strict=True)
            times.append((1000 * (max(*served, answered) - answered), 1000 * (max(ends) - answered)))
    return times


def get_as(url: str, secret: str) -> int:
    return request(url, "GET", "/whoami", headers={"Authorization": f"Bearer {secret}"}, unknown=True).status


# ---------------------------------------------------------------- TLS


def clone_over_tls(folder: Path) -> float:
    """The time of a large clone over TLS, as a multiple of the time without TLS."""
    certify(folder)
    work = folder / "large"
    git(folder, folder, "init", "--quiet", str(work))
    with open(work / "file", "wb") as file:
        for _ in range(CLONED_MB):
            file.write(os.urandom(10**6))
    git(folder, work, "add", "file")
    git(folder, work, "commit", "--quiet", "--message", "large")
    trusted = {"SSL_CERT_FILE": str(folder / "cert.pem"), "GITQUORUM_ACCESS": "open"}
    with patch.dict(os.environ, trusted), ExitStack() as stack:
        urls = [stack.enter_context(one_node(folder / scheme, scheme)) for scheme in ("http", "https")]
        (folder / ".gitconfig").write_text(f"[http]\n\tsslCAInfo = {folder}/cert.pem\n")
        for url in urls:
            assert request(url, "POST", "/repos", body={"repo_id": PRIVATE}).status == 201
            git(folder, work, "push", "--quiet", f"{url}/{PRIVATE}.git", "HEAD:main")
        ratios = []
        for number in range(CLONES):
            times = {url: cloned(folder, f"{url}/{PRIVATE}.git") for url in (urls if number % 2 else urls[::-1])}
            ratios.append(times[urls[1]] / times[urls[0]])
    return median(ratios)


def cloned(folder: Path, url: str) -> float:
    into = folder / "clone"
    began = time.perf_counter()
    git(folder, folder, "clone", "--quiet", "--bare", url, str(into))
    took = time.perf_counter() - began
    shutil.rmtree(into)
    return took


@contextmanager
def one_node(folder: Path, scheme: str) -> Iterator[str]:
    """Runs a one-node cluster created by ``init``, and yields its URL."""
    port = free_port_range(1)
    (node,) = init(Home(folder), nodes=1, base_port=port, access="open").nodes
    url, settings = f"{scheme}://localhost:{port}", node.config.read_text()
    if scheme == "https":
        settings = f'tls_certificate = "{folder.parent}/cert.pem"\ntls_key = "{folder.parent}/tls.pem"\n{settings}'
    node.config.write_text(settings.replace(f"http://127.0.0.1:{port}", url))
    command = [sys.executable, "-P", "-m", "node", "serve", "--config", str(node.config)]
    with open(node.log, "wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:

        def ready() -> bool:
            try:
                return get(url, "/readyz?role=write").ok
            except NodeSilent:
                return False

        try:
            wait(ready, 30, f"{url} is ready; its log: {node.log}")
            yield url
        finally:
            process.terminate()

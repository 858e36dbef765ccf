"""Revokes tokens while nodes are cut off, frozen and killed. After ``access_max_age_s``, no node
may accept a revoked token.

    python -m tests.longruns.nemesis.standalone.revocations --count 1000 --seed 1 --json

Each client creates a token, uses it, revokes it, and keeps trying to read and push with it on every
node. Only a request's start time counts. ``served_after_s`` reports how long revoked tokens kept
working, which proves that the test can observe this.
"""

import argparse
import json
import os
import random
import signal
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from typing import Any

from node.cli.client.rest import NodeSilent, request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import CAPABILITIES, ZERO, Fate, commit, meaning
from tests.support.cluster.lab import Lab, lab

PROMISED_S = 10.0
"""How long a revoked token may keep working. This equals ``Config.access_max_age_s``."""
WATCHED_S = PROMISED_S + 3.0
CLIENTS = 40
FAULTS = ("cut off", "frozen", "killed")


@dataclass
class Seen:
    """The results, shared by all clients."""

    revoked: int = 0
    served_after: list[float] = field(default_factory=list)
    """How long each token kept working after its revocation was acknowledged, in seconds."""
    violations: list[str] = field(default_factory=list)
    faults: Counter[str] = field(default_factory=Counter)
    answers: Counter[int] = field(default_factory=Counter)
    lock: threading.Lock = field(default_factory=threading.Lock)


class Client:
    """One account with one repository."""

    def __init__(self, cluster: Lab, seen: Seen, number: int, seed: int) -> None:
        self._cluster = cluster
        self._seen = seen
        self._chance = random.Random(f"{seed} {number}")
        self.name = f"user-{number}"
        self._tip = ZERO
        self._until_done("PATCH", "/access", {self.name: {"kind": "user"}})
        self._until_done("POST", "/repos", {"repo_id": f"{self.name}/work"})

    def revoke_all(self, numbers: range) -> None:
        for number in numbers:
            self.revoke_one(number)

    def revoke_one(self, number: int) -> None:
        label = f"t{number}"
        secret = self._until_done(
            "POST", "/tokens", {"for": self.name, "name": label, "rotate": True}
        )["token"]
        used = False
        while not used:
            used = self._reads(secret, self._node()) == 200 and self._pushes(
                secret, self._node(), label
            )
        self._until_done(
            "PATCH", "/access", {self.name: {"tokens": {label: None, f"{label}~": None}}}
        )
        revoked_at = time.monotonic()
        last = 0.0
        while (after := time.monotonic() - revoked_at) < WATCHED_S:
            url = self._node()
            push = self._chance.random() < 0.5
            if (
                self._pushes(secret, url, f"{label}-late")
                if push
                else self._reads(secret, url) == 200
            ):
                last = after
                if after > PROMISED_S:
                    with self._seen.lock:
                        self._seen.violations.append(
                            f"{self.name}/{label} {'pushed' if push else 'read'} at {url} "
                            f"{after:.2f} s late"
                        )
            time.sleep(self._chance.uniform(0.1, 0.5))
        with self._seen.lock:
            self._seen.revoked += 1
            self._seen.served_after.append(last)

    def _node(self) -> str:
        return self._chance.choice(self._cluster.nodes).url

    def _until_done(self, method: str, path: str, body: dict[str, Any]) -> Any:
        """Repeats a request as the operator, on random nodes, until it is committed."""
        while True:
            with suppress(NodeSilent):
                answer = request(self._node(), method, path, body=body, timeout_s=5)
                if answer.status in (200, 201) or (answer.status == 409 and path == "/repos"):
                    return answer.body
                assert answer.status in (202, 409, 503), answer
            time.sleep(0.2)

    def _ask(
        self, secret: str, url: str, method: str, path: str, body: bytes = b""
    ) -> tuple[int, bytes]:
        host, _, port = url.removeprefix("http://").partition(":")
        connection = HTTPConnection(host, int(port), timeout=5)
        headers = {
            "Authorization": f"Bearer {secret}",
            "Content-Type": "application/x-git-receive-pack-request",
        }
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            status = answer.status
            said = answer.read()
        except OSError, HTTPException:
            status = 0
            said = b""
        finally:
            connection.close()
        with self._seen.lock:
            self._seen.answers[status] += 1
        return status, said

    def _reads(self, secret: str, url: str) -> int:
        return self._ask(
            secret, url, "GET", f"/{self.name}/work.git/info/refs?service=git-upload-pack"
        )[0]

    def _pushes(self, secret: str, url: str, label: str) -> bool:
        """Pushes to a new branch, so that only the token can cause a refusal."""
        new, pack = commit(ZERO, f"{label} {time.monotonic()}")
        line = f"{ZERO} {new} refs/heads/{label}-{new[:8]}\0{CAPABILITIES}".encode()
        body = b"%04x%b0000%b" % (len(line) + 4, line, pack)
        status, said = self._ask(
            secret, url, "POST", f"/{self.name}/work.git/git-receive-pack", body
        )
        return status == 200 and meaning(said)[0] is Fate.ACKNOWLEDGED


def disturb(cluster: Lab, seen: Seen, seed: int, over: threading.Event) -> None:
    """Injects faults into one node at a time.
    Some faults last long enough for the node's cached permissions to expire."""
    chance = random.Random(seed)
    while not over.is_set():
        node = chance.choice(cluster.nodes)
        fault = chance.choice(FAULTS)
        process = processes.running(node)
        lasts_s = chance.uniform(2.0, 14.0)
        assert process is not None
        seen.faults[fault] += 1
        if fault == "cut off":
            answer = request(
                node.url, "PUT", "/drill/isolation", body={"seconds": lasts_s}, timeout_s=60
            )
            assert answer.ok, answer
            over.wait(lasts_s)
        elif fault == "frozen":
            process.send_signal(signal.SIGSTOP)
            over.wait(lasts_s)
            process.send_signal(signal.SIGCONT)
        else:
            process.send_signal(signal.SIGKILL)
            process.wait(60)
            over.wait(lasts_s / 4)
            processes.start(node)
        over.wait(chance.uniform(1.0, 4.0))
        cluster.wait_well()


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.nemesis.standalone.revocations", description=__doc__
    )
    parser.add_argument("--count", type=int, default=1000, help="revocations (1000)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    os.environ["GITQUORUM_DRILLS"] = "true"
    seen = Seen()
    over = threading.Event()
    with lab(access="tokens") as cluster, ThreadPoolExecutor(CLIENTS + 1) as pool:
        clients = list(
            pool.map(
                lambda n: Client(cluster, seen, n, options.seed), range(min(CLIENTS, options.count))
            )
        )
        disturbing = pool.submit(disturb, cluster, seen, options.seed, over)
        try:
            shares = [range(first, options.count, len(clients)) for first in range(len(clients))]
            list(pool.map(Client.revoke_all, clients, shares))
        finally:
            over.set()
        disturbing.result()
    served = sorted(seen.served_after)
    result = {
        "revoked": seen.revoked,
        "faults": dict(seen.faults),
        "answers": {str(status): count for status, count in sorted(seen.answers.items())},
        "served_after_s": {
            "median": served[len(served) // 2],
            "p99": served[len(served) * 99 // 100],
            "most": served[-1],
        },
        "violations": seen.violations,
    }
    sys.stdout.write(json.dumps(result, indent=2 if not options.json else None) + "\n")
    blind = [fault for fault in FAULTS if options.count >= 200 and not seen.faults[fault]]
    if blind:
        sys.stderr.write(f"never happened: {', '.join(blind)}\n")
    return 1 if seen.violations or blind else 0


if __name__ == "__main__":
    sys.exit(main())

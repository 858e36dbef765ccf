"""Tests that no webhook event is lost when the receiver fails, hangs or is down, or when the
sending node is killed.

    python -m tests.longruns.nemesis.standalone.hooks --pushes 1000 --repositories 50 \\
        --kills 10 --away 60 --json

Bob has a hook for a group's repositories that still belongs to him, as after an upgrade, and he
leaves the group. He keeps access to all but a few secret repositories, which also get pushes.
Nothing may connect to the *trap*, a server missing from ``hook_targets``. Some redirects and an
imported hook point to the trap, which is also set as the nodes' HTTP proxy. The receiver is down at
the end of the run. Meanwhile ``ref_order.py`` checks a hook in GitHub's format, and
``request_order.py`` one for pull requests.
"""

import argparse
import json
import os
import random
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

from standardwebhooks import Webhook, WebhookVerificationError

from node.cli.client.rest import NodeSilent, request
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import preferred
from node.service.delivery.receivers import ANSWER_S
from tests.longruns.nemesis.standalone.ref_order import RefOrder
from tests.longruns.nemesis.standalone.request_order import RequestOrder
from tests.support.cluster.lab import Lab, lab
from tests.support.fakes.hooks import HttpReceiver, Posted
from tests.support.farm import Client, optional_farm
from tests.support.waiting import wait

SECRET = [f"acme/secret-{number}" for number in range(3)]
CLIENTS = 4
FATES = {"taken": 24, "failed": 6, "redirected": 2, "taken, answer lost": 2, "hung": 1}
"""The receiver's possible reactions to an event, with their relative frequencies."""


class Judge:
    """Decides how the receiver responds to each event, and checks the event."""

    def __init__(self, seed: int, trap: str) -> None:
        self.secret = ""
        self.well = False
        self.faults = Counter[str]()
        self.violations: list[str] = []
        self.highest = Counter[str]()
        self.last = Counter[str]()
        self.refs: defaultdict[str, dict[str, str]] = defaultdict(dict)
        """The refs as reconstructed from events alone."""
        self.repeated = 0
        self.heard = threading.Event()
        self.sent_last = ""
        """The repository of the latest request."""
        self._chance = random.Random(seed)
        self._trap = trap
        self._lock = threading.Lock()

    def answer(self, posted: Posted) -> tuple[int, Mapping[str, str]]:
        with self._lock:
            self._check(posted)
            fate = "taken" if self.well else self._fate()
            self.faults[fate] += 1
            if fate.startswith("taken"):
                self._take(posted.data)
            self.sent_last = posted.data["repository"]
        self.heard.set()
        usual_s = 0 if self.well else 0.05
        time.sleep(ANSWER_S + 1 if fate == "hung" else usual_s)
        if fate == "redirected":
            return self._chance.choice((301, 302, 303, 307, 308)), {"Location": self._trap}
        return (204 if fate == "taken" else 500), {}

    def _fate(self) -> str:
        """Picks the receiver's next response.
        Unused kinds of response come first, so that even a short run covers them all."""
        return next(
            (fate for fate in FATES if not self.faults[fate]),
            self._chance.choices([*FATES], [*FATES.values()])[0],
        )

    def _check(self, posted: Posted) -> None:
        try:
            Webhook(self.secret).verify(posted.body, dict(posted.headers))
        except WebhookVerificationError as error:
            self.violations.append(f"not signed: {error}")
        if not posted.data["repository"].startswith("acme/open-") or b"secret" in posted.body:
            self.violations.append(f"bob may not read this: {posted.data}")

    def _take(self, event: dict[str, Any]) -> None:
        name = event["repository"]
        if event["from"] > max(1, self.highest[name]):  # version 1 (the creation) predates the hook
            self.violations.append(f"{name}: from {event['from']} is above {self.highest[name]}")
        self.repeated += event["from"] < self.highest[name]
        self.last[name] = event["to"]
        if event["to"] > self.highest[name]:
            self.highest[name] = event["to"]
            self.refs[name] |= {ref["ref"]: ref["after"] for ref in event["refs"]}


class Run:
    """Drives the pushes and faults on one cluster."""

    def __init__(self, cluster: Lab, judge: Judge, options: argparse.Namespace) -> None:
        self.names = [f"acme/open-{number}" for number in range(options.repositories)]
        self.pushes = Counter[str]()
        self._cluster = cluster
        self._judge = judge
        self._options = options
        self._chance = random.Random(options.seed)
        self._allowed = threading.Semaphore(0)
        """Limits how many pushes may start, so that every fault overlaps with some pushes."""

    def prepare(self, receiver: str, trap: str) -> None:
        self._ask(
            "PATCH",
            "/access",
            {"bob": {"kind": "user"}, "acme": {"kind": "group", "members": {"bob": "admin"}}},
        )
        for name in (*self.names, *SECRET):
            self._cluster.create(name)
        bobs_token = self._ask("POST", "/tokens", {"for": "bob", "name": "x", "may": "all"})
        bob = {"Authorization": f"Bearer {bobs_token['token']}"}
        url = self._cluster.node(1).url
        hook = {"name": "ci", "repos": ["acme/*"]}
        assert request(url, "POST", "/hooks", body={**hook, "url": trap}, headers=bob).status == 422
        self._judge.secret = request(
            url, "POST", "/hooks", body={**hook, "url": receiver}, headers=bob
        ).body["secret"]
        patch = {
            "acme": {"members": {"bob": None}},
            "hook:trap": {"url": trap, "repos": ["*"], "by": "operator", "since": 0},
        }
        patch["hook:ci"] = {"owned": False}
        self._ask(
            "PATCH", "/access", patch | {name: {"grants": {"bob": "read"}} for name in self.names}
        )

    def farm_client(self) -> Client:
        self._ask("PATCH", "/access", {"builder": {"kind": "user", "admin": True}})
        made = self._ask("POST", "/tokens", {"for": "builder", "name": "farm", "may": "all"})
        return Client(lambda: [node.url for node in self._cluster.nodes], made["token"])

    def push(self, numbers: range) -> None:
        """Retries each push until a node acknowledges it.
        After every tenth push, also pushes to a secret repository."""
        for number in numbers:
            assert self._allowed.acquire(timeout=600), "the faults have stopped"
            ordinary = self._chance.choice(self.names)
            secret = self._chance.choice(SECRET)
            for name in [ordinary, secret] if number % 10 == 0 else [ordinary]:
                wait(lambda name=name: self._pushed(name), 120, f"a push to {name}")

    def disturb(self, receiver: HttpReceiver) -> None:
        """Kills the sending node repeatedly, then stops the receiver and waits.
        The receiver is still down on return."""
        options = self._options
        share = options.pushes // (options.kills + 2)
        for _ in range(options.kills):
            self._judge.heard.clear()
            self._allow(share // 2, 2.0)
            assert self._judge.heard.wait(120), "no event came"
            self._judge.heard.clear()
            self._allowed.release(share - share // 2)
            self._judge.heard.wait(15)
            # The sender is probably waiting for the response now.
            self._kill(self._sender(self._judge.sent_last))
        self._allow(share, 3.0)
        receiver.leave()
        self._judge.faults["away"] += 1
        self._allow(options.pushes - share * (options.kills + 1), options.away)

    def truth(self) -> dict[str, tuple[int, dict[str, str]]]:
        """Returns the version and refs of each repository that was pushed to."""
        found = {name: self._ask("GET", f"/repos/{name}/refs?limit=1000") for name in self.names}
        return {
            name: (
                self._last_push(name, each["version"]),
                {ref["name"]: ref["oid"] for ref in each["refs"]},
            )
            for name, each in found.items()
            if each["refs"]
        }

    def _last_push(self, name: str, version: int) -> int:
        """Returns the version of the last push. A repack adds a version but sends no event."""
        while (
            self._ask("GET", f"/repos/{name}/history?since={version - 1}&limit=1")["changes"][0][
                "kind"
            ]
            == "pack"
        ):
            version -= 1
        return version

    def _allow(self, pushes: int, within_s: float) -> None:
        for _ in range(pushes):
            self._allowed.release()
            time.sleep(within_s / pushes)

    def _pushed(self, name: str) -> bool:
        new, pack = commit(ZERO, f"{name} {self._chance.random()}")
        with closing(self._cluster.client(self._chance.randint(1, 3), name)) as client:
            fate = client.push(f"refs/heads/{new[:12]}", ZERO, new, pack).fate
        prefix = "secret, " if name in SECRET else ""
        self.pushes[f"{prefix}{fate.value}"] += 1
        return fate is Fate.ACKNOWLEDGED

    def _sender(self, name: str) -> int:
        nodes = [NodeId(node.id) for node in self._cluster.nodes]
        return 1 + nodes.index(preferred(RepoId(name), VoterSet.of(nodes), nodes) or nodes[0])

    def _kill(self, number: int) -> None:
        self._cluster.kill(number)
        self._judge.faults["sender killed"] += 1
        time.sleep(self._chance.uniform(0.2, 3.0))
        self._cluster.start(number)
        self._cluster.wait_well(120)

    def _ask(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        for _ in range(50):
            with suppress(NodeSilent):
                answer = request(self._cluster.node(1).url, method, path, body=body)
                if answer.status in (200, 201):
                    return answer.body
                assert answer.status in (202, 503), answer
            time.sleep(0.2)
        raise AssertionError(f"{method} {path} is not answered")


def run(options: argparse.Namespace) -> dict[str, Any]:
    with (
        HttpReceiver() as trap,
        HttpReceiver() as receiver,
        HttpReceiver() as github,
        HttpReceiver() as pulls,
    ):
        judge = Judge(options.seed, trap.url)
        receiver.answer = judge.answer
        os.environ |= {
            "GITQUORUM_HOOK_TARGETS": json.dumps([receiver.url, github.url, pulls.url]),
            "http_proxy": trap.url,
            "no_proxy": "",
        }
        with lab(access="tokens") as cluster, ThreadPoolExecutor(CLIENTS) as pool:
            done = Run(cluster, judge, options)
            done.prepare(f"{receiver.url}/events", trap.url)
            order = RefOrder(cluster, github, options.seed)
            requests = RequestOrder(cluster, pulls, options.seed)
            farm = optional_farm(done.farm_client(), seed=options.seed)
            with farm, order.pushing(), requests.writing():
                pushing = pool.map(
                    done.push, [range(first, options.pushes, CLIENTS) for first in range(CLIENTS)]
                )
                done.disturb(receiver)
                list(pushing)
            truth = done.truth()
            judge.well = True
            behind = sum(judge.highest[name] < version for name, (version, _) in truth.items())
            receiver.come()
            back_at = time.monotonic()
            with suppress(AssertionError):  # reported below
                wait(
                    lambda: all(
                        judge.last[name] >= version for name, (version, _) in truth.items()
                    ),
                    60,
                    "all events",
                )
            back_s = time.monotonic() - back_at
            order.check_end()
            requests.check_end()
            logs = [
                path.read_text(errors="replace")
                for node in cluster.nodes
                for path in node.folder.glob("log*")
            ]
    wrong = [
        f"{name} is not as its events say"
        for name, (version, refs) in truth.items()
        if judge.last[name] < version or judge.refs[name] != refs
    ]
    if trap.connections:
        wrong.append(f"{trap.connections} connections to the trap")
    wrong += ["a traceback in a node's log" for log in logs if "Traceback" in log]
    wrong += [
        f"never happened: {fault}"
        for fault in (*FATES, "sender killed", "away")
        if not judge.faults[fault]
    ]
    return {
        "pushes": dict(done.pushes),
        "receiver_and_nodes": dict(judge.faults),
        "events_that_overlapped": judge.repeated,
        "repositories_behind_at_return": behind,
        "all_current_after_s": round(back_s, 2),
        "github_events": dict(order.fates),
        "request_events": dict(requests.fates),
        "violations": judge.violations + order.violations + requests.violations + wrong,
    }


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.nemesis.standalone.hooks", description=__doc__
    )
    for name, default in {"pushes": 1000, "repositories": 50, "kills": 10, "seed": 1}.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"({default})")
    parser.add_argument(
        "--away", type=float, default=60, help="seconds for which the receiver is away (60)"
    )
    parser.add_argument(
        "--within",
        type=float,
        default=5,
        help="seconds after its return in which it must be current (5)",
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    result = run(options)
    sys.stdout.write(json.dumps(result, indent=None if options.json else 2) + "\n")
    return 1 if result["violations"] or result["all_current_after_s"] > options.within else 0


if __name__ == "__main__":
    sys.exit(main())

"""Checks the events of pull requests while ``hooks.py`` kills nodes.

Every request goes through the same steps, each on a random node, and the receiver fails at random.
It must learn every step, in order. A repeated event must have the ID that it had before.
"""

import json
import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from itertools import count

from node.cli.client.rest import NodeSilent, request
from node.cli.diagnose.drill.push import ZERO, commit
from tests.support.waiting import wait

NAMES = [f"acme-pr/web-{number}" for number in range(6)]
"""There are several repositories, so that a killed node is likely to be the sender of one."""
FATES = {"taken": 6, "failed": 1, "taken, answer lost": 1}
STEP_EVERY_S = 0.1


class RequestOrder:
    def __init__(self, cluster, receiver, seed):
        self.fates = Counter()
        self.violations = []
        self._cluster = cluster
        self._chance = random.Random(seed)
        self._done = defaultdict(list)
        """The acknowledged steps, by repository and branch."""
        self._heard = defaultdict(list)
        self._ids = {}
        self._lock = threading.Lock()

        receiver.answer = self._answer
        url = cluster.node(1).url
        request(url, "PATCH", "/access", body={"acme-pr": {"kind": "user"}})
        token = {"for": "acme-pr", "name": "requests", "may": "all"}
        made = request(url, "POST", "/tokens", body=token)
        self._headers = {"Authorization": f"Bearer {made.body['token']}"}
        for name in NAMES:
            cluster.create(name)
        self._roots = {name: self._push(name, "main", ZERO, ZERO) for name in NAMES}
        hook = {"name": "requests", "url": receiver.url, "repos": NAMES, "format": "github"}
        events = ["pull_request", "issue_comment"]
        added = request(url, "POST", "/hooks", body=hook | {"events": events})
        assert added.status == 201, added

    @contextmanager
    def writing(self):
        stop = threading.Event()

        def write():
            steps = {name: self._steps(name) for name in NAMES}
            while not stop.wait(STEP_EVERY_S):
                name = self._chance.choice(NAMES)
                branch, step = next(steps[name])
                self._done[name, branch].append(step)

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                stop.set()
            writer.result()

    def check_end(self):
        with suppress(AssertionError):  # reported below
            wait(lambda: self._heard == self._done, 60, "all events")
        for key in self._done.keys() | self._heard.keys():
            if self._heard[key] != self._done[key]:
                self.violations.append(f"{key} did {self._done[key]}, but said {self._heard[key]}")
        for fate in (*FATES, "repeated"):
            if not self.fates[fate]:
                self.violations.append(f"never happened to a request's event: {fate}")

    def _steps(self, name):
        """Takes one step for each item, and yields it as its event must describe it."""
        for number in count(1):
            branch = f"topic-{number}"
            tip = self._push(name, branch, ZERO, self._roots[name])
            self._write(name, "POST", "pulls", {"title": branch, "head": branch, "base": "main"})
            yield branch, ("opened", tip)
            tip = self._push(name, branch, tip, tip)
            yield branch, ("synchronize", tip)
            self._write(name, "PATCH", f"pulls/{number}", {"state": "closed"})
            yield branch, ("closed", tip)
            self._write(name, "POST", f"issues/{number}/comments", {"body": "Too late."})
            yield branch, ("created", "Too late.")
            self._push(name, branch, tip, tip)

    def _write(self, name, method, path, body):
        def is_written():
            with suppress(NodeSilent):
                url = self._cluster.node(self._chance.randint(1, 3)).url
                target = f"/api/v3/repos/{name}/{path}"
                answer = request(url, method, target, body=body, headers=self._headers)
                return answer.status in (200, 201) or "already exists" in str(answer.body)
            return False

        wait(is_written, 120, f"{method} {path} in {name}")

    def _push(self, name, branch, old, parent):
        ref = f"refs/heads/{branch}"
        new, pack = commit(parent, f"{name} {branch}")

        def is_pushed():
            node = self._chance.randint(1, 3)
            with suppress(NodeSilent), closing(self._cluster.client(node, name)) as client:
                client.push(ref, old, new, pack)
                path = f"/api/v3/repos/{name}/git/ref/heads/{branch}"
                answer = request(self._cluster.node(node).url, "GET", path, headers=self._headers)
                return answer.status == 200 and answer.body["object"]["sha"] == new
            return False

        wait(is_pushed, 120, f"a push to {name}")
        return new

    def _answer(self, posted):
        event = json.loads(posted.body)
        pull = event.get("pull_request") or event["issue"]
        key = event["repository"]["full_name"], pull["title"]
        comment = event.get("comment", {})
        step = event["action"], comment.get("body") or pull["head"]["sha"]
        delivery = posted.headers["X-GitHub-Delivery"]
        with self._lock:
            # A comment whose outcome was unknown may have been written twice.
            is_repeated = (key, step, comment.get("id")) in self._ids
            self.fates["repeated"] += is_repeated
            if self._ids.setdefault((key, step, comment.get("id")), delivery) != delivery:
                self.violations.append(f"{key}: {step} came with two IDs")
            unused = (fate for fate in FATES if not self.fates[fate])
            fate = next(unused, self._chance.choices([*FATES], [*FATES.values()])[0])
            self.fates[fate] += 1
            if fate.startswith("taken") and step not in self._heard[key]:
                self._heard[key].append(step)
        return (204 if fate == "taken" else 500), {}

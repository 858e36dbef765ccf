"""Checks a webhook in GitHub's format while ``hooks.py`` kills nodes.

The receiver refuses one branch until the end, and other events at random. The other branches must
arrive anyway, no branch may go back to an earlier value, and the receiver must end with exactly
the cluster's refs.
"""

import json
import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

from node.cli.client.rest import NodeSilent, request
from node.cli.diagnose.drill.push import ZERO, commit
from tests.support.waiting import wait

NAMES = [f"acme-ci/web-{number}" for number in range(6)]
"""There are several repositories, so that a killed node is likely to be the sender of one."""
REFUSED = "refs/heads/a-refused"
REFS = (REFUSED, "refs/heads/main", "refs/heads/topic")
FATES = {"taken": 6, "failed": 1, "taken, answer lost": 1}
PUSH_EVERY_S = 0.2


class RefOrder:
    def __init__(self, cluster, receiver, seed):
        self.fates = Counter()
        self.violations = []
        self._cluster = cluster
        self._chance = random.Random(seed)
        self._is_well = False
        self._numbers = {ZERO: 0}
        """The commits, numbered in the order of their pushes."""
        self._theirs = defaultdict(dict)
        self._lock = threading.Lock()

        receiver.answer = self._answer
        url = cluster.node(1).url
        request(url, "PATCH", "/access", body={"acme-ci": {"kind": "group"}})
        for name in NAMES:
            cluster.create(name)
        hook = {"name": "order", "url": receiver.url, "repos": NAMES, "format": "github"}
        added = request(url, "POST", "/hooks", body=hook)
        assert added.status == 201, added

    @contextmanager
    def pushing(self):
        stop = threading.Event()

        def push():
            while not stop.wait(PUSH_EVERY_S):
                with suppress(NodeSilent):
                    self._push(self._chance.choice(NAMES), self._chance.choice(REFS))

        for name in NAMES:
            self._push(name, REFUSED)
        with ThreadPoolExecutor(1) as pool:
            pusher = pool.submit(push)
            try:
                yield
            finally:
                stop.set()
            pusher.result()

    def check_end(self):
        ours = {name: self._refs(1, name) for name in NAMES}
        acceptable = {
            name: {ref: tip for ref, tip in refs.items() if ref != REFUSED}
            for name, refs in ours.items()
        }
        self._expect(acceptable, "a refused branch holds up the others")
        self._is_well = True
        self._expect(ours, "the refs are not as the GitHub events say")
        for fate in (*FATES, "refused"):
            if not self.fates[fate]:
                self.violations.append(f"never happened to a GitHub event: {fate}")

    def _expect(self, refs, violation):
        try:
            wait(lambda: all(self._theirs[name] == refs[name] for name in NAMES), 60, "all events")
        except AssertionError:
            self.violations.append(violation)

    def _refs(self, node, name):
        """Returns ``None`` if the node cannot tell."""
        answer = request(self._cluster.node(node).url, "GET", f"/repos/{name}/refs")
        if answer.status != 200:
            return None
        return {ref["name"]: ref["oid"] for ref in answer.body["refs"]}

    def _push(self, name, ref):
        node = self._chance.randint(1, 3)
        refs = self._refs(node, name)
        if refs is None:
            return
        number = len(self._numbers)
        old = refs.get(ref, ZERO)
        new, pack = commit(old, f"push {number}")
        self._numbers[new] = number
        with closing(self._cluster.client(node, name)) as client:
            client.push(ref, old, new, pack)

    def _answer(self, posted):
        event = json.loads(posted.body)
        with self._lock:
            fate = self._fate(event["ref"])
            self.fates[fate] += 1
            if fate.startswith("taken"):
                self._take(event["repository"]["full_name"], event["ref"], event["after"])
        return (204 if fate == "taken" else 500), {}

    def _fate(self, ref):
        if self._is_well:
            return "taken"
        if ref == REFUSED:
            return "refused"
        unused = (fate for fate in FATES if not self.fates[fate])
        return next(unused, self._chance.choices([*FATES], [*FATES.values()])[0])

    def _take(self, name, ref, tip):
        known = self._theirs[name].get(ref, ZERO)
        if self._numbers[tip] < self._numbers[known]:
            self.violations.append(f"{name}: {ref} went back from {known} to {tip}")
        self._theirs[name][ref] = tip

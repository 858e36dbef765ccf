"""One sequence of steps on one cluster. A rule receives the ``Scenario``, and acts through it."""

import base64
import itertools
import random
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from tests.longruns.accidents.deployment import Violation
from tests.stateful.model import Backups, Model
from tests.stateful.rules import (
    CLUSTER_CHECKS,
    REPOSITORY_CHECKS,
    RULES,
    SITUATIONS,
    Rule,
    writing_rules,
)

RETRY_S = 10.0
UNAVAILABLE = (429, 503)


class NoEffect(Exception):
    """The rule has nothing to work on, or its request was refused for a valid reason."""


class Step(NamedTuple):
    rule: str
    seed: int
    """Determines every choice that the rule makes."""

    def __repr__(self):
        return f"{self.rule}:{self.seed}"


def require(condition, problem):
    if not condition:
        raise Violation(problem)


def require_equal(shown, stored, what):
    """Compares two dictionaries, and reports only the keys that differ."""
    differing = [key for key in shown.keys() | stored.keys() if shown.get(key) != stored.get(key)]
    said = (
        f"{key} is {shown.get(key)!r:.300}, but was stored as {stored.get(key)!r:.300}"
        for key in differing[:3]
    )
    require(not differing, f"{what}: {'; '.join(said)}")


class Scenario:
    """What all subjects of the test have in common.
    A subclass sets the attributes below, and implements ``check``."""

    rules: Mapping[str, Rule]
    situations: Mapping[str, str | None]
    """Maps each entry of ``counts`` that a run must reach to the rule that reaches it."""
    length: int
    """The number of steps."""
    scenarios_min: int
    """How many scenarios the shortest run has."""
    begins_with_missing = False
    """Whether the first steps are the rules that the run still lacks.
    Otherwise those only get more weight."""

    def __init__(self, cluster, counts):
        self.cluster = cluster
        self.counts = counts
        self.rng = random.Random(0)
        self.numbers = itertools.count(1)
        self.entry_node = ""
        """The node that receives all writes, if a rule has chosen one."""

    def begin(self):
        self.cluster.found()

    def take(self, step):
        self.rng = random.Random(step.seed)
        self.cluster.record(f"--- {step}")
        self.attempt(self.rules[step.rule].action)

    def attempt(self, rule, *arguments, **options):
        """Applies a rule, and counts it if it takes effect."""
        with suppress(NoEffect):
            rule(self, *arguments, **options)
            self.counts[rule.__name__] += 1

    # ------------------------------------------------------------ choices

    def chance(self, probability):
        return self.rng.random() < probability

    def pick(self, choices):
        choices = list(choices)
        if not choices:
            raise NoEffect
        return self.rng.choice(choices)

    def text(self, length):
        """Returns text that barely compresses."""
        return base64.b64encode(self.rng.randbytes(length))[:length].decode()

    # ------------------------------------------------------------ requests

    def send(self, method, path, body=None, headers=None):
        """Sends a request.
        If it is refused as temporary, repeats it later through a node whose clock is right."""
        cluster = self.cluster
        node = (
            self.entry_node
            if self.entry_node in cluster.serving
            else self.rng.choice(cluster.serving)
        )
        answer = cluster.call(node, method, path, body, headers)
        if answer.status in UNAVAILABLE:
            self.counts["(temporary refusals)"] += 1
            time.sleep(RETRY_S)
            answer = cluster.call(self.rng.choice(cluster.reliable), method, path, body, headers)
        cluster.check_logs()
        if answer.status in UNAVAILABLE and method != "GET" and cluster.stopped and cluster.skewed:
            raise NoEffect  # the clocks cannot decide
        require(
            answer.status not in UNAVAILABLE,
            f"a retry does not cure the temporary refusal of {method} {path}: {answer}",
        )
        require(
            answer.status not in (0, 202) and answer.status < 500,
            f"{method} {path} failed: {answer}",
        )
        require(
            answer.status != 400 or b"/problems/bad-header" not in answer.body,
            f"the model has sent {method} {path} with a bad header, which tests nothing: {answer}",
        )
        return answer

    def must(self, method, path, body=None, headers=None):
        answer = self.send(method, path, body, headers)
        require(answer.ok, f"{method} {path} was refused: {answer}")
        return answer

    def read(self, path):
        return self.must("GET", path).json

    def listed(self):
        """Maps the name of each repository to the digest of its history."""
        time.sleep(0.1)  # the list is a local read
        found = self.read("/repos")["repositories"]
        return {
            each["repo_id"]: each["digest"]
            for each in found
            if not each["repo_id"].startswith("gitquorum/")
        }


class DataScenario(Scenario):
    """A scenario of the rules in ``rules/``."""

    rules = RULES
    situations = SITUATIONS
    length = 50
    scenarios_min = 3

    def __init__(self, cluster, counts):
        super().__init__(cluster, counts)
        self.model = Model()
        self.backups = Backups()
        self.focus = ""
        self.accepted_losses = []
        """The repository that was used last. Rules prefer it, so that their effects combine."""
        self._digests = {}
        self._verified = set()

    def write_randomly(self, count):
        """Applies some of the rules that write to a repository."""
        rules = writing_rules()
        for rule in self.rng.choices(rules, [each.weight for each in rules], k=count):
            self.attempt(rule.action)

    def repository(self):
        """Returns the name and the model of a live repository."""
        if not self.model.live:
            self.attempt(RULES["create_repository"].action)
        if self.focus not in self.model.live:
            self.focus = self.pick(self.model.live)
        return self.focus, self.model.live[self.focus]

    # ------------------------------------------------------------ requests

    def write(
        self,
        name,
        method,
        path,
        body=None,
        headers=None,
        *,
        size_bytes=0,
        invalid=False,
        too_large=False,
        accepted=None,
    ):
        """Sends a write to a repository, and returns the answer. Raises ``NoEffect`` after a
        refusal that is allowed.

        ``size_bytes`` is the size of the new content, or 0 if the request makes things smaller. An
        ``invalid`` request must be refused, and one that is ``too_large`` may be. The callback
        ``accepted`` recognizes a success, if the status does not.
        """
        repository = self.model.live[name]
        over_quota = size_bytes and "quota_bytes" in repository.settings
        may_refuse = invalid or too_large or over_quota or repository.settings.get("archived")
        before = may_refuse and self._stored(name)
        self.changed(name)
        answer = self.send(method, path, body, headers)
        if answer.ok and (accepted is None or accepted(answer)):
            require(not invalid, f"{method} {path} was accepted, although it is invalid")
            repository.writes.add(next(self.numbers))
            repository.allow(size_bytes)
            return answer
        require(may_refuse, f"{method} {path} was refused without cause: {answer}")
        after = self._stored(name)
        require(
            after["large_files"] <= before["large_files"],
            f"the refused request {method} {path} left a large file behind",
        )
        self.counts[
            "an invalid request is refused" if invalid else "a write is refused by a limit"
        ] += 1
        raise NoEffect

    def require_present(self, timestamp, what):
        """Checks the date of a new write.
        While all clocks are right, it must not inherit the error of an earlier write."""
        error_s = datetime.fromisoformat(timestamp).timestamp() - time.time()
        require(
            self.cluster.skewed or abs(error_s) < 120,
            f"{what} is dated {timestamp}, which is {error_s:+,.0f} s off",
        )

    def _stored(self, name):
        return self.read(f"/repos/{name}")

    # ------------------------------------------------------------ checks

    def changed(self, name):
        self._digests.pop(name, None)

    def doubt(self, name=None):
        """Makes the next check read all content again, of one repository or of all."""
        self._digests = {
            each: digest for each, digest in self._digests.items() if name not in (None, each)
        }
        self._verified = {each for each in self._verified if name not in (None, each[0])}

    def is_unverified(self, name, key):
        """Whether a check must download this content.
        It does so once, and again after each ``doubt``."""
        unverified = (name, key) not in self._verified
        self._verified.add((name, key))
        return unverified

    def check(self):
        """Compares the cluster with the model.
        Skips a repository if neither has changed and no fault has occurred."""
        self.cluster.check_logs()
        listed = self.listed()
        model = self.model
        names = model.live.keys() | model.unfinished.keys()
        require(
            listed.keys() == names,
            f"the cluster lists {sorted(listed)}, but {sorted(names)} were stored",
        )
        for check in CLUSTER_CHECKS:
            check(self)
        for name, repository in model.live.items():
            if listed[name] != self._digests.get(name):
                self.check_repository(name, repository)
        self._digests = listed

    def check_repository(self, name, repository):
        for check in REPOSITORY_CHECKS:
            check(self, name, repository)

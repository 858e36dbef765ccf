"""One round of a drill: injects a fault while pushes run, ends the fault, and measures how long
everything took.

Two lanes push continuously. The first uses the broken node, so it loses answers and thereby
produces the pushes in doubt. The second rotates through the other nodes, like a load balancer that
has noticed the fault. *Availability* is the share of the second lane's pushes that are
acknowledged, from the start of the fault until the node has caught up.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, get
from node.cli.deploy.local.sockets import wait_for
from node.cli.diagnose.drill.doubts import Doubts, PushInDoubt
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import Client, Fate, Pushed
from node.cli.diagnose.drill.targets import Fault, Target
from node.common.answers.repositories import Replicas, ReplicaState, Repository

BEFORE_S = 1.0
AFTER_S = 1.0
POLL_S = 0.05
FIRST_PUSH_TIMEOUT_S = 15.0
CURRENT_TIMEOUT_S = 120.0
EQUAL_TIMEOUT_S = 30.0
PUSH_TIMEOUT_S = 10.0
FAILURES_MAX = 5


@dataclass(frozen=True, slots=True)
class DrillLimits:
    """The limits that a drill must meet to pass.
    ``deadline_s`` is the cluster's ``prepare_timeout_s``."""

    deadline_s: float = 2.0
    current_s: float = 30.0
    availability: float = 0.99

    @property
    def settled_s(self) -> float:
        """The time limit for the first push after a fault, and for settling a push in doubt.
        Equals twice the deadline."""
        return 2 * self.deadline_s


@dataclass(slots=True)
class Round:
    """The results of a round.
    Times are in seconds; ``None`` means a timeout, or that there was nothing to measure."""

    kind: str
    node: str
    attempts: int = 0
    acknowledged: int = 0
    unknown: int = 0
    refused: int = 0
    failures: list[str] = field(default_factory=list)
    """The error messages of the first few unacknowledged pushes sent through the healthy nodes."""
    through_it: dict[str, int] = field(default_factory=dict)
    """The pushes through the broken node, by outcome. The fields above do not include them."""
    first_push_s: float | None = None
    """The time from the fault until another node first acknowledges a push that began after the
    fault."""
    serves_s: float | None = None
    """How long it took to end the fault.
    For a killed node, this includes the time until the node serves again."""
    current_s: float | None = None
    """The time from the request to end the fault until the node has applied everything that was
    committed."""
    doubts: list[PushInDoubt] = field(default_factory=list)
    pushed: list[Pushed] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def availability(self) -> float | None:
        return self.acknowledged / self.attempts if self.attempts else None

    @property
    def ok(self) -> bool:
        return not self.problems

    def as_dict(self) -> dict[str, Any]:
        def ms(seconds: float | None) -> float | None:
            return None if seconds is None else round(seconds * 1000, 1)

        return {
            "fault": self.kind,
            "node": self.node,
            "ok": self.ok,
            "problems": self.problems,
            "attempts": self.attempts,
            "acknowledged": self.acknowledged,
            "unknown": self.unknown,
            "refused": self.refused,
            "availability": None if self.availability is None else round(self.availability, 5),
            "failures": self.failures,
            "through_the_node": self.through_it,
            "first_push_ms": ms(self.first_push_s),
            "serves_ms": ms(self.serves_s),
            "current_ms": ms(self.current_s),
            "in_doubt": [
                {
                    "node": d.pushed.node,
                    "transaction": d.pushed.txn,
                    "outcome": d.outcome or None,
                    "ms": ms(d.seconds),
                }
                for d in self.doubts
            ],
        }


def run_round(
    fault: Fault,
    others: Sequence[Target],
    repository: str,
    branch: str,
    *,
    hold_s: float,
    limits: DrillLimits,
    say: Callable[[str], None],
    undoing: Callable[[], AbstractContextManager[None]] = nullcontext,
) -> Round:
    """Runs one round. The fault is always undone, even on an error.
    The ``undoing`` context defers interrupts meanwhile."""
    seen = Round(fault.kind, fault.target.id)
    hit = fault.target
    doubts = Doubts(others, repository, hit.id if fault.kind == "kill" else "")

    def on_push(pushed: Pushed) -> None:
        if pushed.fate is Fate.UNKNOWN:
            doubts.add(pushed)

    beside = Lane(
        [_client(target, repository) for target in others], f"{branch}-others", on_push=on_push
    )
    through = Lane([_client(hit, repository)], f"{branch}-{hit.id}", on_push=on_push)
    lanes = (beside, through)
    try:
        for thread in (*lanes, doubts):
            thread.start()
        if not wait_for(
            lambda: all(lane.acknowledged() for lane in lanes), FIRST_PUSH_TIMEOUT_S, POLL_S
        ):
            raise CommandError("no push succeeded, even before the fault was injected")
        time.sleep(BEFORE_S)
        fault_at = time.monotonic()
        try:
            fault.begin()
            say(f"{hit.id}: {_DONE[fault.kind]}, pushes continue for {hold_s:g} s")
            time.sleep(hold_s)
        finally:
            with undoing():
                ended_at = time.monotonic()
                fault.end()
        seen.serves_s = time.monotonic() - ended_at
        current_at = _until_current(hit, others, repository)
        seen.current_s = None if current_at is None else current_at - ended_at
        time.sleep(AFTER_S)
    except BaseException:
        doubts.end()
        raise
    finally:
        for lane in lanes:
            lane.end()
    seen.pushed = [pushed for lane in lanes for pushed in lane.stop()]
    equal = all_equal((*others, hit), repository)
    seen.doubts = doubts.close(equal)
    until = current_at or time.monotonic()
    _count(seen, beside.pushed, through.pushed, fault_at, until)
    first = next(iter(beside.acknowledged(fault_at)), None)
    seen.first_push_s = None if first is None else first.ended_at - fault_at
    seen.problems = list(_judge(seen, limits, ended_at, equal))
    return seen


_DONE = {"kill": "killed", "pause": "paused", "partition": "cut off from its peers"}


def _client(target: Target, repository: str) -> Client:
    return Client(target.id, target.url, repository, PUSH_TIMEOUT_S)


def _count(
    seen: Round, beside: Sequence[Pushed], through: Sequence[Pushed], fault_at: float, until: float
) -> None:
    during = [each for each in beside if each.ended_at >= fault_at and each.began_at <= until]
    seen.attempts = len(during)
    seen.acknowledged = sum(each.fate is Fate.ACKNOWLEDGED for each in during)
    seen.unknown = sum(each.fate is Fate.UNKNOWN for each in during)
    seen.refused = seen.attempts - seen.acknowledged - seen.unknown
    failed = [each for each in during if each.fate is not Fate.ACKNOWLEDGED]
    seen.failures = [
        f"{each.node}, after {each.took_s:.2f} s: {each.reason}" for each in failed[:FAILURES_MAX]
    ]
    hit = [each.fate.value for each in through if each.ended_at >= fault_at]
    seen.through_it = {fate.value: hit.count(fate.value) for fate in Fate if fate.value in hit}


def _judge(seen: Round, limits: DrillLimits, ended_at: float, equal: bool) -> Sequence[str]:
    problems = []
    if seen.availability is None or seen.availability < limits.availability:
        problems.append(
            f"{seen.acknowledged} of {seen.attempts} pushes through the other nodes "
            "were acknowledged"
        )
    if seen.first_push_s is None or seen.first_push_s > limits.settled_s:
        problems.append(f"no push within {limits.settled_s:g} s of the fault")
    if seen.current_s is None or seen.current_s > limits.current_s:
        problems.append(f"{seen.node} was not current within {limits.current_s:g} s")
    if not equal:
        problems.append(f"the replicas are not equal {EQUAL_TIMEOUT_S:g} s after the last push")
    for doubt in seen.doubts:
        # Peers cannot see a push on a paused or isolated node, so its time in doubt starts only
        # when the fault ends.
        alone = doubt.pushed.node == seen.node and seen.kind != "kill"
        since = max(doubt.pushed.ended_at, ended_at) if alone else doubt.pushed.ended_at
        if doubt.settled_at is None:
            problems.append(
                f"a push through {doubt.pushed.node} is not settled (transaction "
                f"{doubt.pushed.txn or 'unknown'})"
            )
        elif doubt.settled_at - since > limits.settled_s and doubt.outcome != "never committed":
            problems.append(
                f"a push through {doubt.pushed.node} was in doubt for "
                f"{doubt.settled_at - since:.1f} s"
            )
    return problems


def _until_current(hit: Target, others: Sequence[Target], repository: str) -> float | None:
    """Returns the monotonic time at which ``hit`` catches up with ``others`` under load, or
    ``None`` on a timeout."""
    give_up_at = time.monotonic() + CURRENT_TIMEOUT_S
    while time.monotonic() < give_up_at:
        wanted = max((version_of(other, repository) or 0 for other in others), default=0)
        there = version_of(hit, repository)
        if wanted and there is not None and there >= wanted:
            return time.monotonic()
        time.sleep(POLL_S)
    return None


def version_of(target: Target, repository: str) -> int | None:
    """Returns the node's locally applied version, or ``None`` if the node does not answer."""
    with suppress(NodeSilent):
        answer = get(target.url, f"/repos/{repository}", 5.0, local=True)
        return answer.body_as(Repository)["version"] if answer.ok else None
    return None


def all_equal(targets: Sequence[Target], repository: str) -> bool:
    """Whether all replicas catch up in time, have the same digest, and have no change in doubt."""

    def equal() -> bool:
        replicas: list[ReplicaState] = []
        with suppress(NodeSilent):
            answer = get(targets[0].url, f"/repos/{repository}/replicas", 5.0, local=True)
            replicas = answer.body_as(Replicas).get("replicas", []) if answer.ok else []
        states = {(each.get("state"), each.get("digest")) for each in replicas}
        return (
            len(replicas) == len(targets)
            and len(states) == 1
            and next(iter(states))[0] == "current"
        )

    return wait_for(equal, EQUAL_TIMEOUT_S, POLL_S)

"""Breaks one node of a running cluster at a time while pushes continue, and measures the effects.

It is meant for staging. It starts only if the cluster is healthy, and asks for confirmation. It
touches only its own repository, which it removes at the end. Each fault affects one node for a
bounded time, and is undone whatever happens, including Ctrl-C and SIGTERM. Only if this command
itself is killed (SIGKILL) may a node stay paused or dead. ``gitquorum start`` and ``kill -CONT``
repair that; a partition ends by itself.

    targets  the nodes, and the faults      push        one push, without git
    round    one fault, and its figures     load        one push after another
    doubts   pushes in doubt                proof       every acknowledged push is on every node
                                            interrupts  Ctrl-C, but never while a fault is undone
"""

import fcntl
import os
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, get, request
from node.cli.deploy.local.home import Home
from node.cli.diagnose.drill.interrupts import Interrupts
from node.cli.diagnose.drill.proof import prove
from node.cli.diagnose.drill.push import Pushed
from node.cli.diagnose.drill.round import DrillLimits, Round, all_equal, run_round
from node.cli.diagnose.drill.targets import (
    KINDS,
    Fault,
    Kill,
    Partition,
    Pause,
    Target,
    token_of,
    why_not,
)
from node.common.answers.nodes import Health

OWNER = "gitquorum-drill"
WELL_TIMEOUT_S = 60.0
ROUNDS_MAX = 100
HOLD_S_MAX = 50.0
"""The maximum duration of a fault. It must be below the nodes' own limit for a partition."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of a drill. Each fault is injected ``rounds`` times, on successive nodes.
    The default is once per node."""

    rounds: int | None = None
    kinds: tuple[str, ...] = ()
    """The faults to inject. If it is empty, all faults that are possible here are injected."""
    hold_s: float = 5.0
    limits: DrillLimits = field(default_factory=DrillLimits)

    @classmethod
    def of(cls, rounds: int | None, only: str | None, hold_s: float, limits: DrillLimits) -> Plan:
        """Raises ``CommandError`` (USAGE)."""
        words = (word.strip() for word in (only or "").split(","))
        kinds = tuple(dict.fromkeys(word for word in words if word))
        unknown = [kind for kind in kinds if kind not in KINDS]
        if unknown:
            raise CommandError(f"--only takes {', '.join(KINDS)}, not {unknown[0]!r}", Exit.USAGE)
        if rounds is not None and not 0 < rounds <= ROUNDS_MAX:
            raise CommandError(f"--rounds must be a number from 1 to {ROUNDS_MAX}", Exit.USAGE)
        if not 0 < hold_s <= HOLD_S_MAX:
            raise CommandError(
                f"--hold must be a number of seconds up to {HOLD_S_MAX:g}", Exit.USAGE
            )
        return cls(rounds, kinds, hold_s, limits)


def targets_of(home: Home, urls: Sequence[str], token: str = "") -> list[Target]:
    """Returns the nodes at the given URLs.
    Without URLs, returns the nodes of the cluster in ``home``."""
    if not urls:
        return [
            Target(node.id, node.url, node, token or token_of(node)) for node in home.load().nodes
        ]
    return [Target(_id_at(url.rstrip("/")), url.rstrip("/"), token=token) for url in urls]


def drill(
    home: Home,
    targets: Sequence[Target],
    plan: Plan,
    reporter: Reporter,
    consent: Callable[[str], None],
) -> tuple[dict[str, Any], int]:
    """Runs the drill. Returns the results and the exit code.

    Raises:
        CommandError: nothing was done (not healthy, not confirmed, no fault possible), or the drill
            stopped and everything is undone.
    """
    _check_well(targets, 0.0)
    kinds, skipped = _possible(targets, plan.kinds)
    rounds = plan.rounds if plan.rounds is not None else len(targets)
    for kind, reason in skipped.items():
        reporter.warning(f"cannot inject the {kind} fault: {reason}")
    about_s = len(kinds) * rounds * (plan.hold_s + 10)
    names = ", ".join(target.id for target in targets)
    consent(
        f"{', '.join(kinds)}: {rounds} times each, one node of {names} at a time, "
        f"for about {about_s:.0f} s. Continue?"
    )
    with _alone(home), Interrupts() as interrupts:
        try:
            return _run(home, targets, plan, kinds, skipped, rounds, reporter, interrupts)
        except KeyboardInterrupt:
            raise CommandError("interrupted; the fault was undone") from None


def _run(
    home: Home,
    targets: Sequence[Target],
    plan: Plan,
    kinds: Sequence[str],
    skipped: dict[str, str],
    rounds: int,
    reporter: Reporter,
    interrupts: Interrupts,
) -> tuple[dict[str, Any], int]:
    began_at = time.monotonic()
    repository = f"{OWNER}/{time.strftime('%Y%m%d-%H%M%S')}-{secrets.token_hex(3)}"
    _create(targets[0], repository)
    done: list[Round] = []
    proof: dict[str, Any] = {"problems": []}
    pushed: list[Pushed] = []
    try:
        for each in range(rounds):
            for shift, kind in enumerate(kinds):
                hit = targets[(each + shift) % len(targets)]
                others = [target for target in targets if target is not hit]
                branch = f"round-{len(done) + 1}"
                fault = _fault(kind, home, hit, plan.hold_s, reporter)
                reporter.progress(f"{branch}: {kind} {hit.id}")
                seen = run_round(
                    fault,
                    others,
                    repository,
                    branch,
                    hold_s=plan.hold_s,
                    limits=plan.limits,
                    say=reporter.progress,
                    undoing=interrupts.held,
                )
                done.append(seen)
                pushed += seen.pushed
                for problem in seen.problems:
                    reporter.warning(f"{branch}: {problem}")
                _check_well(targets, WELL_TIMEOUT_S)
        all_equal(targets, repository)
        with reporter.waiting("comparing the replicas with stock git …"):
            proof = prove(targets, repository, pushed)
    finally:
        # If the final check found problems, keep the repository for inspection.
        removed = not proof["problems"] and _remove(targets, repository)
    ok = all(seen.ok for seen in done) and not proof["problems"]
    result = {
        "ok": ok,
        "repository": repository,
        "removed": removed,
        "nodes": [target.id for target in targets],
        "limits": {
            "first_push_ms": plan.limits.settled_s * 1000,
            "in_doubt_ms": plan.limits.settled_s * 1000,
            "current_ms": plan.limits.current_s * 1000,
            "availability": plan.limits.availability,
        },
        "left_out": skipped,
        "rounds": [seen.as_dict() for seen in done],
        "proof": proof,
        "took_s": round(time.monotonic() - began_at, 1),
    }
    return result, Exit.OK if ok else Exit.FAILED


def _check_well(targets: Sequence[Target], timeout_s: float) -> None:
    """Raises ``CommandError`` unless every node is writable and connected to all its peers within
    ``timeout_s``."""
    if len(targets) < 3:
        raise CommandError(
            "a drill needs at least three nodes: a smaller cluster cannot survive a fault",
            Exit.USAGE,
        )
    give_up_at = time.monotonic() + timeout_s
    while problems := [
        problem for target in targets if (problem := _unhealthy(target, len(targets)))
    ]:
        if time.monotonic() >= give_up_at:
            if not timeout_s:
                word = "the cluster is not healthy"
            else:
                word = f"the cluster is not healthy {timeout_s:.0f} s after a round"
            raise CommandError(
                f"{word}: {'; '.join(problems)}; see: gitquorum status", Exit.UNAVAILABLE
            )
        time.sleep(0.2)


def _unhealthy(target: Target, nodes: int) -> str:
    try:
        ready = get(target.url, "/readyz?role=write", 5.0)
        health = get(target.url, "/health", 5.0).body_as(Health)
    except NodeSilent as error:
        return f"{target.id}: {error}"
    if not ready.ok:
        return f"{target.id}: {ready.reason}"
    away = [peer["node_id"] for peer in health.get("peers", []) if peer.get("state") != "alive"]
    if away:
        return f"{target.id} cannot reach {', '.join(away)}"
    if health.get("problem"):
        return f"{target.id}: {health['problem']}"
    others = len(health.get("peers", []))
    if others + 1 == nodes:
        return ""
    return f"{target.id} has {others} peers, and {nodes} nodes were named"


def _possible(
    targets: Sequence[Target], wanted: tuple[str, ...]
) -> tuple[list[str], dict[str, str]]:
    """Returns the faults that all nodes support, and why the others are skipped.
    Raises if a ``wanted`` one is unsupported."""
    kinds = []
    skipped = {}
    for kind in wanted or KINDS:
        reason = next((reason for target in targets if (reason := why_not(kind, target))), "")
        if not reason:
            kinds.append(kind)
        elif wanted:
            raise CommandError(f"cannot inject the {kind} fault: {reason}", Exit.USAGE)
        else:
            skipped[kind] = reason
    if not kinds:
        raise CommandError(f"no fault is possible here: {'; '.join(skipped.values())}", Exit.USAGE)
    return kinds, skipped


def _fault(kind: str, home: Home, target: Target, hold_s: float, reporter: Reporter) -> Fault:
    match kind:
        case "kill":
            return Kill(home, target, reporter)
        case "pause":
            return Pause(target)
        case _:
            return Partition(target, hold_s)


def _id_at(url: str) -> str:
    try:
        health = get(url, "/health", 5.0)
    except NodeSilent as error:
        raise CommandError(str(error), Exit.UNAVAILABLE) from error
    if not health.ok or "node_id" not in health.body_as(Health):
        raise CommandError(f"{url} is not a gitquorum node: {health.reason}", Exit.USAGE)
    return health.body_as(Health)["node_id"]


def _create(target: Target, repository: str) -> None:
    answer = request(target.url, "POST", "/repos", body={"repo_id": repository})
    if answer.status != 201:
        raise CommandError(f"{repository} was not created: {answer.reason}", Exit.UNAVAILABLE)


def _remove(targets: Sequence[Target], repository: str) -> bool:
    for target in targets:
        try:
            if request(target.url, "DELETE", f"/repos/{repository}").ok:
                return True
        except NodeSilent:
            continue
    return False


@contextmanager
def _alone(home: Home) -> Iterator[None]:
    """Allows only one drill at a time per cluster folder.
    If the folder does not exist, no lock is taken."""
    if not home.folder.is_dir():
        yield
        return
    with open(
        os.open(home.folder / "drill.lock", os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    ) as file:
        try:
            fcntl.flock(file.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CommandError(
                f"another drill is running in {home.folder}", Exit.UNAVAILABLE
            ) from None
        yield

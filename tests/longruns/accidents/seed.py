"""Runs one seed: it starts a cluster, causes rounds of accidents, follows doctor's advice, and
checks the result."""

import os
import random
import re
import shutil
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

from node.cli.deploy.local.home import SSH_ABOVE, Home
from tests.longruns.accidents.accidents import NOTICED_S, Accidents
from tests.longruns.accidents.deployment import Deployment, Violation
from tests.longruns.accidents.determinism import seeded_randomness
from tests.longruns.accidents.forking import forking
from tests.longruns.accidents.ledger import Ledger
from tests.longruns.accidents.machines import Machines
from tests.longruns.accidents.shortcuts import shortcuts
from tests.longruns.accidents.simulation import Simulation
from tests.support.cluster.harness import free_port_range

CLUSTERS = (
    ("--nodes", 1),
    ("--nodes", 1),
    ("--nodes", 3),
    ("--nodes", 4),
    ("--nodes", 5),
    ("--nodes", 5),
    ("--regions", "us:3,eu:2"),
    ("--regions", "us:3,eu:1"),
)
MACHINES = tuple(("--nodes", count) for count in (1, 3, 3, 3, 4, 5))
WEIGHTS = {
    "grow": 2,
    "drain": 1,
    "remove": 2,
    "rename": 1,
    "delete": 1,
    "recreate": 2,
    "purge": 3,
    "add_outpost": 3,
    "cut_region": 4,
    "copy_folder": 1,
    "restore_old_folder": 4,
    "restore_founder_alone": 4,
    "rebuild_from_saved_files": 1,
    "start_on_empty_folder": 2,
    "mount_late": 1,
    "found_second_cluster": 1,
    "fill_disk": 1,
    "crash": 1,
    "lose_nodes": 4,
}
LAST = "found_second_cluster"
"""The accident that always ends its round.
It may create a second cluster, which clients would mistake for the first."""
SETTINGS = {"outpost_after_s": 2, "client_requests_per_s": 0}
IN_MEMORY = "/dev/shm" if shutil.disk_usage("/dev/shm").free > 2 * 1024**3 else None
PATIENCE_S = 90.0
"""The maximum time for which ``doctor`` may report a problem without suggesting a command."""
STEPS_MAX = 20


@dataclass
class Report:
    seed: int
    counts: Counter[str] = field(default_factory=Counter)
    violation: str = ""
    trace: list[str] = field(default_factory=list)


@contextmanager
def local_cluster(seed=0, *, real=False, machines=False):
    """Yields a ``Deployment`` without a cluster, and its ``Simulation``.
    The simulation is ``None`` if ``real`` is set."""
    with ExitStack() as stack:
        folder = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="accidents-", dir=IN_MEMORY)
        )
        stack.enter_context(
            patch.dict(
                os.environ,
                {f"GITQUORUM_{name.upper()}": str(each) for name, each in SETTINGS.items()},
            )
        )
        # Simulated nodes have no sockets.
        stack.enter_context(shortcuts(SETTINGS | {"mutual_tls": "off"}))
        home = Home(Path(folder) / "cluster")
        if not real:
            stack.enter_context(seeded_randomness(seed))
        simulation = None if real else stack.enter_context(Simulation(home).running())
        deployment = (
            stack.enter_context(Machines(home).with_systemd()) if machines else Deployment(home)
        )
        if real:
            stack.enter_context(forking())
            stack.callback(deployment.close)
        yield deployment, simulation


def run(seed, *, real=False, verbose=False):
    """Runs one seed and returns a ``Report``. Odd seeds use machines.
    ``verbose`` adds the nodes' logs to the trace."""
    with local_cluster(seed, real=real, machines=seed % 2 == 1) as (deployment, simulation):
        report = Report(seed, trace=deployment.trace)
        if simulation and verbose:
            simulation.log = deployment.record
        try:
            Seed(deployment, random.Random(seed), report.counts).play(
                free_port_range(SSH_ABOVE // 2) if real else 3001
            )
            if simulation:
                errors = simulation.errors + simulation.loop.problems
                if errors:
                    raise Violation(f"a node had an internal error: {errors[0]}")
        except Violation as violation:
            report.violation = str(violation)
        return report


class Seed:
    def __init__(self, deployment, rng, counts):
        self._deployment = deployment
        self._rng = rng
        self._counts = counts
        self._ledger = Ledger(deployment)
        self._accidents = Accidents(deployment, self._ledger, rng)

    def play(self, port):
        self._found(port)
        for _ in range(self._rng.choice((1, 1, 1, 2))):
            self._cause_accidents(self._rng.randint(2, 5))
            self._follow_advice()
            self._check_nodes()
            self._ledger.audit(self._rng)
            self._accidents.data_lost = False
        self._counts["pushes lost after an announcement"] += self._ledger.lost

    def _found(self, port):
        """Starts a cluster and backs up one node's folder.
        Most cluster layouts also get a predefined first accident."""
        deployment = self._deployment
        rng = self._rng
        accidents = self._accidents
        deployment.found(
            port, *rng.choice(MACHINES if isinstance(deployment, Machines) else CLUSTERS)
        )
        for name in ("acme/web", "acme/api", "acme/docs")[: rng.randint(2, 3)]:
            self._ledger.create(name, rng.choice(deployment.nodes))
        accidents.copy_folder(rng.choice(deployment.nodes))
        time.sleep(NOTICED_S)
        if deployment.nodes[0].region:
            self._cause("add_outpost")
        elif first := {1: "grow", 5: "recreate"}.get(len(deployment.nodes)):
            self._cause(first)

    def _cause_accidents(self, number):
        for name in self._rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=4 * number):
            if not self._cause(name):
                continue
            number -= 1
            if name == LAST or not number:
                return

    def _cause(self, name):
        if not getattr(self._accidents, name)():
            return False
        self._counts[f"accident: {name.replace('_', ' ')}"] += 1
        time.sleep(self._rng.choice((0.0, 0.3, 2.0)))
        for _ in range(0 if name == LAST else 2):
            self._counts["pushes acknowledged between accidents"] += self._accidents.push()
        return True

    def _follow_advice(self):
        """Repeatedly runs ``doctor`` and its suggested commands, until no problem is reported."""
        steps = 0
        advised_at = time.monotonic()
        time.sleep(2.0)
        while (result := self._deployment.doctor(self._rng)).code:
            problems = [each for each in result.json if each["state"] == "problem"]
            for each in problems:
                self._deployment.record(
                    f"  {each['check']}: {each['detail']} -> {each['fix']} {each['may_lose'] or ''}"
                )
            # Only the operator knows whether a silent machine is gone for good, so those that still
            # exist come first.
            taken = [
                step
                for each in problems
                for step in each["elsewhere"]
                if self._deployment.take(step)
            ]
            self._counts.update(["advice: on another machine"] * len(taken))
            if taken or any([self._follow(each) for each in problems]):  # noqa: C419 - every finding is followed
                steps = steps + 1
                advised_at = time.monotonic()
            if steps > STEPS_MAX or time.monotonic() - advised_at > PATIENCE_S:
                raise Violation(
                    "doctor's advice does not help: "
                    f"{'; '.join(each['detail'] for each in problems)}"
                )
            time.sleep(min(10.0, 1.0 + (time.monotonic() - advised_at) / 2))

    def _follow(self, finding):
        """Runs the commands that a finding suggests, or frees disk space if it says so.
        Returns whether action was needed."""
        if finding["fix"].startswith("free space") and (
            not finding["commands"] or self._rng.random() < 0.5
        ):
            self._accidents.free_space(
                self._deployment.node(re.match(r"node-\d+", finding["detail"])[0])
            )
            return True
        for line in finding["commands"]:
            if "--accept-loss" in line:
                if not self._accidents.data_lost:
                    raise Violation(f"all disks are intact, but doctor proposes a loss: {line}")
                self._ledger.accept(finding["may_lose"])
            result = self._deployment.paste(line)
            command = re.match(
                r"gitquorum (?:-C \S+ )?((?:node |repo |link )?\S+)|systemctl \w+", line
            )
            command = command[1] or command[0]
            self._counts[f"advice: {command}"] += 1
            # The node runs, but is waiting for peers.
            if result.code and not (command == "start" and result.code == 4):
                raise Violation(f"doctor's command failed: {line}: {result.err}")
        return bool(finding["commands"])

    def _check_nodes(self):
        listed = self._deployment.must("node", "list", "--watch", "--json").json["nodes"]
        unwell = [each["node_id"] for each in listed if each["problem"] or not each["reachable"]]
        if unwell:
            raise Violation(f"doctor reports no problem, but the cluster still lists {unwell}")
        keys = {key for each in listed for key in each["public_keys"]}
        kept = [node for node, key in self._accidents.lost_keys.items() if key in keys]
        if kept:
            raise Violation(
                f"doctor reports no problem, but the cluster still trusts the lost {kept}"
            )

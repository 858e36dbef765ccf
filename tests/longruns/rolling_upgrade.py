"""``python -m tests.longruns.rolling_upgrade [CHECKOUT]``: a rolling upgrade from the latest
release, under load.

``CHECKOUT`` has that release with its own ``.venv``. By default it is taken from the history. The
release creates the cluster. Node by node, the cluster is upgraded, downgraded, and upgraded again;
then it is finalized. Disks are lost and rolled back on the way. Clients push all the time, and
write, edit and delete statuses, releases and assets.

After every stage, each node must show exactly what was acknowledged, and upgraded nodes must agree
on the cluster's ID. CI runs the plan ``SHORT`` (``tests/compatibility/test_rolling_upgrade.py``).
"""

import argparse
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node import __version__
from node.cli.client.rest import acting_with
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Home
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.common import timeline
from node.protocol.levels import HIGHEST, LOWEST
from node.storage.journal.levels import FORMATS
from tests.compatibility import checkout
from tests.compatibility.established import established
from tests.compatibility.fixtures import LATEST, NODES, Installation
from tests.compatibility.publisher import STEPS, Publisher, check_nodes
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.lab import Lab
from tests.support.farm import Client, optional_farm
from tests.support.waiting import wait

REPOSITORIES = ("ada/one", "ada/two")
PULL_REQUEST = {"title": "A change", "head": "topic", "base": "main"}
NEW = sys.executable
PATIENCE_S = 180
EXPECTED_ERRORS = (
    "this node must rejoin",
    "request failed: this node is rejoining",
    "request failed: this node is starting",
)


@dataclass(frozen=True)
class Plan:
    stages: tuple[str, ...]
    going_back: tuple[int, ...]
    """The nodes that return to the old release."""
    pushers: int
    progress: int
    """How many pushes each running node must acknowledge after a node has stopped or started."""
    pause_s: float
    """The pause between two writes of one client."""
    idle_pause_s: float = 0
    """A further pause while no check waits for writes.
    Without it, a slow machine would write and check much more."""
    broker: str = "direct"
    grown: bool = False
    history: int = 0
    """If set, the cluster begins with this many changes, a push mirror and a backup schedule."""


FULL = Plan(
    ("empty_disk", "upgrade", "go_back", "upgrade_again", "finalize", "old_program", "rollback"),
    NODES,
    pushers=10,
    progress=10,
    pause_s=0.5,
)
SHORT = Plan(
    ("upgrade", "go_back", "upgrade_again", "finalize"),
    going_back=(1,),
    pushers=3,
    progress=2,
    pause_s=0.2,
    idle_pause_s=4,
)


class Load:
    """Clients that write through the nodes listed in ``up``.
    Each has its own branch, or its own statuses and releases."""

    def __init__(self, cluster, plan, publishers):
        self.up = NODES
        self.pushes = []
        self.publishers = publishers
        self._cluster = cluster
        self._plan = plan
        self._stop = threading.Event()
        self._clients = []
        self._awaited = threading.Event()

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(self._plan.pushers + len(self.publishers)) as pool:
            self._clients += [
                pool.submit(self._push, number) for number in range(self._plan.pushers)
            ]
            self._clients += [pool.submit(self._publish, each) for each in self.publishers]
            try:
                yield self
            finally:
                self._stop.set()
                self._awaited.set()
                for client in self._clients:
                    client.result()

    def _pause(self):
        """Waits for a client's next write. Returns false if the client must stop."""
        self._awaited.wait(self._plan.idle_pause_s)
        return not self._stop.wait(self._plan.pause_s)

    def _publish(self, publisher):
        while self._pause():
            pushed = (
                each
                for name, each in reversed(self.pushes)
                if name == publisher.name and each.fate is Fate.ACKNOWLEDGED
            )
            newest = next(pushed, None)
            if newest:
                publisher.write(self.up, newest.new)

    def _push(self, number):
        name = REPOSITORIES[number % len(REPOSITORIES)]
        tip = ZERO
        while self._pause():
            word = os.urandom(8).hex()
            up = self.up
            if tip == ZERO:
                ref = f"refs/heads/{word}"
            with closing(self._cluster.client(up[number % len(up)], name)) as client:
                pushed = client.push(ref, tip, *commit(tip, word))
            self.pushes.append((name, pushed))
            tip = pushed.new if pushed.fate is Fate.ACKNOWLEDGED else ZERO

    def wait_for_progress(self):
        """Waits until every node that is up has acknowledged more pushes, and more writes of
        statuses or releases."""
        start = len(self.pushes)
        before = self.published("nodes")

        def progressed():
            counts = Counter(
                each.node for _, each in self.pushes[start:] if each.fate is Fate.ACKNOWLEDGED
            )
            published = set(self.published("nodes") - before) >= set(self.up)
            return published and all(
                counts[f"node-{number}"] >= self._plan.progress for number in self.up
            )

        self._wait(progressed, "every node takes writes")

    def wait_for_every_step(self):
        before = self.published("steps")
        self._wait(
            lambda: set(self.published("steps") - before) == set(STEPS),
            "every step is taken",
        )

    def acknowledged(self):
        return [(name, each) for name, each in list(self.pushes) if each.fate is Fate.ACKNOWLEDGED]

    def published(self, count):
        """Sums one of the publishers' counters."""
        return sum((getattr(each, count).copy() for each in self.publishers), Counter())

    def _wait(self, condition, what):
        """Like ``wait``, but fails at once if a client has failed."""
        self._awaited.set()
        wait(
            lambda: any(each.done() and each.result() for each in self._clients) or condition(),
            PATIENCE_S,
            what,
            0.1,
        )
        self._awaited.clear()


def gitquorum(python, home, *arguments, code=0):
    command = [python, "-P", "-m", "node", "-C", home.folder, *map(str, arguments)]
    environment = {**os.environ, "HOME": str(home.folder.parent)}
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        env=environment,
        timeout=PATIENCE_S,
        check=False,
    )
    assert done.returncode == code, done
    return done.stdout if "--json" in arguments else done.stdout + done.stderr


class RollingUpgrade:
    def __init__(self, cluster, admin, load, old, plan):
        self.cluster = cluster
        self.admin = admin
        self.load = load
        self.old = old
        self.plan = plan
        self.home = cluster.home
        self.old_version = cluster.local(1, "/health").get("version")
        self.upgraded = set()
        self.cluster_id = ""
        self.first_incarnations = self.incarnations()
        self.backups, self.old_disk = (
            self.home.folder.with_name(name) for name in ("backups", "old-disk")
        )

    def run(self):
        for stage in ("before", *self.plan.stages):
            start = len(self.load.pushes)
            published = self.load.published("outcomes")
            getattr(self, stage)()
            self.load.wait_for_every_step()
            self.load.wait_for_progress()
            self.check()
            pushes = [each for _, each in self.load.pushes[start:]]
            reasons = Counter(each.reason[:90] for each in pushes if each.fate is Fate.REFUSED)
            fates = Counter(each.fate.value for each in pushes)
            result = {
                "stage": stage,
                **fates,
                "refusals": reasons.most_common(3),
                "cluster_id": self.agreed_id(),
            }
            yield result | {"statuses_and_releases": self.load.published("outcomes") - published}

    def before(self):
        """Lets the old release write the first data."""
        self.load.wait_for_progress()

    def empty_disk(self):
        """Checks that an upgraded node can rejoin older peers after losing its disk.
        The cluster's level must not change."""
        with self.restarted(3, NEW) as node:
            shutil.rmtree(node.data)
        assert f"does not support level {HIGHEST}" in gitquorum(
            NEW, self.home, "upgrade", "finalize", code=1
        )

    def upgrade(self):
        self.roll(NEW, sorted(set(NODES) - self.upgraded, reverse=True))
        assert self.levels() == {LOWEST}
        gitquorum(NEW, self.home, "backup", self.backups)
        gitquorum(self.old, self.home, "backup", "verify", self.backups)

    def go_back(self):
        self.roll(self.old, self.plan.going_back)
        assert self.levels() == {LOWEST}

    def upgrade_again(self):
        *others, last = self.plan.going_back
        self.roll(NEW, others)
        with self.restarted(last, NEW) as node:
            shutil.copytree(node.data, self.old_disk, symlinks=True)
        assert self.incarnations() == self.first_incarnations, "a journal was lost"

    def finalize(self):
        for _ in range(2):
            assert (
                json.loads(gitquorum(NEW, self.home, "upgrade", "finalize", "--json"))["state"]
                == "finalized"
            )
        assert self.levels() == {HIGHEST}
        self.open_pull_request()
        gitquorum(NEW, self.home, "backup", self.backups)
        gitquorum(NEW, self.home, "backup", "verify", self.backups)

    def old_program(self):
        """Checks that the old release refuses the journal and changes no row."""
        with self.restarted(1, NEW) as node:
            before = rows(node.data)
            assert f"has format {max(FORMATS)}" in gitquorum(
                self.old, self.home, "serve", "--config", node.config, code=1
            )
            assert rows(node.data) == before
        assert self.incarnations() == self.first_incarnations

    def rollback(self):
        """Restores a disk image from before finalization.
        Peers must refuse the node until it runs the new release again."""
        with self.restarted(3, NEW) as node:
            shutil.rmtree(node.data)
            self.old_disk.rename(node.data)
            self.start(3, self.old)
            wait(lambda: self.cluster.local(3, "/livez"), PATIENCE_S, "the old program runs", 0.2)
            self.load.wait_for_progress()
            assert not self.cluster.local(3, "/health")["write_ready"]
            assert "too old" in gitquorum(NEW, self.home, "upgrade", "status")
            assert f"too old for level {HIGHEST}: node-3" in gitquorum(
                NEW, self.home, "doctor", code=1
            )
            self.cluster.kill(3)
        assert self.levels() == {HIGHEST}

    def roll(self, python, numbers):
        for number in numbers:
            with self.restarted(number, python):
                self.load.wait_for_progress()

    @contextmanager
    def restarted(self, number, python):
        """Kills the node under load.
        When the ``with`` block ends, restarts the node using the interpreter ``python``."""
        self.load.up = tuple(each for each in NODES if each != number)
        self.cluster.kill(number)
        yield self.cluster.node(number)
        self.start(number, python)
        self.cluster.wait_well(PATIENCE_S)
        assert self.cluster.local(number, "/health").get("version") == (
            __version__ if python == NEW else self.old_version
        )
        self.upgraded = self.upgraded | {number} if python == NEW else self.upgraded - {number}
        self.load.up = NODES
        self.load.wait_for_progress()

    def start(self, number, python):
        node = self.cluster.node(number)
        processes.start(node, [python, *processes.node_command(node)[1:]])

    def levels(self):
        return {self.cluster.local(number, "/health")["level"] for number in NODES}

    def incarnations(self):
        """Returns the incarnations of the two nodes that keep their disks."""
        return [self.cluster.local(number, "/health")["incarnation"] for number in (1, 2)]

    def agreed_id(self):
        """Checks that, once all nodes are upgraded, they share one cluster ID that never
        changes."""

        def agree():
            reports = [self.cluster.local(number, "/health") for number in self.upgraded]
            assert not any(each["other_clusters"] for each in reports), reports
            found[:] = {each["cluster_id"] for each in reports}
            return len(found) == 1 and found[0]

        if self.upgraded != set(NODES):
            return None
        found = []
        wait(agree, PATIENCE_S, "all nodes have one cluster ID", 0.5)
        assert self.cluster_id in ("", found[0]), (
            f"the ID has changed from {self.cluster_id} to {found[0]}"
        )
        self.cluster_id = found[0]
        return self.cluster_id

    def open_pull_request(self):
        write = partial(self.admin.write, 1)
        path = "/api/v3/repos/ada/reviewed"
        write("POST", "/api/v3/user/repos", {"name": "reviewed", "auto_init": True})
        gitquorum(NEW, self.home, "repo", "protect", "ada/reviewed", "main", "--approvals", 1)
        main = self.admin.read(1, f"{path}/branches/main")["commit"]["sha"]
        write("POST", f"{path}/git/refs", {"ref": "refs/heads/topic", "sha": main})
        write("PUT", f"{path}/contents/a", {"message": "A", "content": "YQ==", "branch": "topic"})
        write("POST", f"{path}/pulls", PULL_REQUEST)
        for number in NODES:
            assert self.admin.read(number, f"{path}/pulls/1")["state"] == "open"

    def check(self):
        pushes = self.load.acknowledged()
        for number in NODES:
            wait(
                lambda at=number: self.cluster.local(at, "/health").get("history_whole"),
                PATIENCE_S,
                "history is whole",
                0.5,
            )
            for repository in REPOSITORIES:
                lost = self.cluster.lost(
                    number, repository, (each for name, each in pushes if name == repository)
                )
                assert not lost, f"node-{number} lacks {lost} acknowledged pushes to {repository}"
            for pushed in {each.node: each for _, each in pushes}.values():
                shown = self.cluster.local(number, f"/transactions/{pushed.txn}")
                assert shown["outcome"] == "committed", shown
                assert list(timeline.picture(shown)), "tx show draws it"
        for publisher in self.load.publishers:
            check_nodes(publisher, NODES)


def rows(data):
    """Reads the journal's rows from a copy, because opening a journal changes its files."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copytree(data / ".journal", Path(folder, "journal"))
        with closing(sqlite3.connect(copy / "journal.sqlite")) as db:
            return list(db.iterdump())


def logged_errors(cluster):
    """Counts the logged errors.
    Skips the errors that are expected while a node starts or rejoins."""
    lines = (
        line
        for node in cluster.nodes
        for line in node.log.read_text().splitlines()
        if line.startswith("{")
    )
    errors = (
        f"{entry['event']}: {entry.get('error', '')}"
        for entry in map(json.loads, lines)
        if entry["level"] == "error"
    )
    return Counter(error for error in errors if not error.startswith(EXPECTED_ERRORS))


def upgrade_from(release, folder, plan):
    """Runs the plan on a new cluster in ``folder``, and yields a summary of each stage.
    ``release`` is a checkout."""
    old = str(release / ".venv/bin/python")
    home = Home(folder / ".gitquorum")
    port = free_port_range(len(NODES))
    with ExitStack() as stack:
        stack.callback(gitquorum, NEW, home, "down")
        founders = 1 if plan.grown else len(NODES)
        gitquorum(
            old,
            home,
            "up",
            "--nodes",
            founders,
            "--broker",
            plan.broker,
            "--base-port",
            port,
            "--admin",
            "ada",
        )
        if plan.grown:
            gitquorum(old, home, "up", "--nodes", len(NODES))
            gitquorum(old, home, "node", "list", "--watch")
        stack.enter_context(acting_with(CredentialStore(home)))
        cluster = Lab(home, home.load())
        for name in REPOSITORIES:
            cluster.create(name)
        api = Installation(folder, base_port=port)
        api.token = api.cli("token", "create", "publisher", "--user", "ada").out.strip()
        publishers = [Publisher(api, name) for name in REPOSITORIES]
        admin = api.cli("token", "create", "farm", "--user", "ada", "--may", "all").out.strip()
        client = Client(lambda: [node.url for node in cluster.nodes], admin)
        mirrored = REPOSITORIES[0]
        if plan.history:
            installed = replace(api, python=old, token=admin)
            check = stack.enter_context(established(cluster, installed, mirrored, plan.history))
        with (
            optional_farm(client, owner="builds"),
            Load(cluster, plan, publishers).running() as load,
        ):
            for result in RollingUpgrade(cluster, replace(api, token=admin), load, old, plan).run():
                if plan.history:
                    check({each.new for name, each in load.acknowledged() if name == mirrored})
                yield result
        if plan.history:
            gitquorum(NEW, home, "audit", "--repo", mirrored)
        gitquorum(NEW, home, "verify")
        errors = logged_errors(cluster)
        assert not errors, f"unexpected errors in the logs: {dict(errors)}"


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("checkout", nargs="?", type=Path)
    parser.add_argument("--broker", default="direct", choices=("direct", "local", "docker"))
    parser.add_argument(
        "--grown",
        action="store_true",
        help="found the cluster with one node, and let it grow",
    )
    parser.add_argument(
        "--pause",
        type=float,
        default=FULL.pause_s,
        help="seconds between one client's writes (%(default)s)",
    )
    parser.add_argument(
        "--history",
        type=int,
        default=0,
        metavar="CHANGES",
        help="begin with a long history, a push mirror and a backup schedule",
    )
    options = parser.parse_args()
    reason = "" if options.checkout else checkout.why_unavailable(LATEST)
    if reason:
        parser.error(reason)
    folder = Path(tempfile.mkdtemp(prefix="gitquorum-upgrade-"))
    sys.stderr.write(f"data, kept if the run fails: {folder}\n")
    release = (options.checkout or checkout.extract(LATEST, folder / "release")).resolve()
    checkout.check_runs_own_source(release)
    for result in upgrade_from(
        release,
        folder,
        replace(
            FULL,
            broker=options.broker,
            grown=options.grown,
            pause_s=options.pause,
            history=options.history,
        ),
    ):
        sys.stdout.write(json.dumps(result) + "\n")
        sys.stdout.flush()
    sys.stdout.write(
        "no acknowledged write is lost or changed, and the logs have no unexpected errors\n"
    )
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()

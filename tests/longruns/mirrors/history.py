"""A long history with large files goes to both targets. Pushes follow, while nodes are killed and
the targets are away. Refs and files must end equal, and no ref may ever go back."""

import argparse
import threading
import time
from concurrent.futures import Future

import psutil

from node.cli.deploy.local.home import ClusterNode
from tests.longruns.mirrors.order import violations
from tests.longruns.mirrors.project import MAIN, Host, Project
from tests.longruns.mirrors.pusher import KINDS, Pusher
from tests.longruns.mirrors.site import PATIENCE_S
from tests.longruns.mirrors.world import World
from tests.support.processes import is_alive
from tests.support.values.history import long_history
from tests.support.waiting import wait

PAUSE_S = 0.1
"""The pause after a push. Without it, an update would merge even more pushes."""


class History:
    def __init__(self, world: World, options: argparse.Namespace) -> None:
        self.pushes = 0
        self.kills = 0
        self.writes = 0
        self._world = world
        self._options = options
        self._targets: dict[str, Host] = {"gitea": world.gitea, "cluster": world.there}
        self._late_pushes = 0

    def run(self) -> str:
        options = self._options
        self._begin()
        share = options.pushes // (2 * options.kills + 4)
        for number in range(options.kills):
            self._push(share)
            self._kill_sender(share, is_late=number % 2 == 0)
        self._outage(3 * share)
        self._push(max(share, options.pushes - self._pusher.done.total()))

        self.pushes = self._pusher.done.total()
        assert self._pusher.done.keys() == KINDS.keys(), "some kind of push was never made"
        return self._check()

    def _begin(self) -> None:
        world, options = self._world, self._options
        project = self._project = Project(world, "history")
        world.gitea.record_writes(project.name)
        source = str(long_history(world.client.new_folder()))
        work = project.work
        everything = ("refs/heads/*:refs/heads/*", "refs/tags/*:refs/tags/*")
        work.git("fetch", "--update-head-ok", source, *everything)
        work.git("fetch", source, "HEAD")
        work.git("reset", "--hard", "FETCH_HEAD")
        self._pusher = Pusher(project, options.seed, options.file_kib * 1024)
        self._pusher.begin()
        for name, host in self._targets.items():
            project.mirror(host, name)

    def _push(self, count: int, duration_s: float = 0.0) -> None:
        """Spreads the pushes over at least ``duration_s``."""
        began_at = time.monotonic()
        for number in range(1, count + 1):
            self._pusher.push()
            time.sleep(max(PAUSE_S, began_at + duration_s * number / count - time.monotonic()))

    def _await_newest(self, *hosts: Host) -> None:
        """Makes one more push, and waits for its arrival."""
        self._pusher.push_one("commit")
        for host in hosts:
            self._project.await_ref(host, MAIN, self._project.work.tip())

    def _kill_sender(self, pushes: int, *, is_late: bool) -> None:
        """Kills the node whose ``git push`` is connecting to Gitea. That git lives on. If it
        ``is_late``, it gets its connection only after another node has written newer values."""
        here = self._world.here
        killed = Future[tuple[ClusterNode, psutil.Process]]()
        released = threading.Event()

        def kill(push: psutil.Process) -> None:
            node = here.parent_of(push)
            here.kill(node)
            killed.set_result((node, push))
            if is_late:
                released.wait(2 * PATIENCE_S)

        try:
            self._world.watch.on_next_push = kill
            self._pusher.push_one("commit")
            node, push = killed.result(PATIENCE_S)
            self.kills += 1
            self._push(pushes)
            self._await_newest(*self._targets.values())
            if is_late:
                assert is_alive(push.pid), "the late push has ended too early"
                self._late_pushes += 1
        finally:
            released.set()
        wait(lambda: not is_alive(push.pid), PATIENCE_S, "the dead node's push has ended")
        here.cli(f"start {node.id}")

    def _outage(self, pushes: int) -> None:
        """Gitea leaves first, and returns first. Each target must go on while only the other is
        away. While both are, every node is killed in turn, so that none remembers what waits."""
        here, there, gitea = self._world.here, self._world.there, self._world.gitea
        away_s = self._options.away
        gitea.server.stop()
        gitea_back_at = time.monotonic() + away_s
        self._await_newest(there)
        here.await_problem("target-unreachable", "502", doctor="note")
        there.kill(there.nodes[0])
        cluster_back_at = time.monotonic() + away_s

        for node in here.nodes:
            here.kill(node)
            self.kills += 1
            self._push(pushes // 6)
            here.cli("up")
        self._push(pushes // 2, gitea_back_at - time.monotonic())
        assert {each["state"] for each in here.mirrors()} == {"failing"}

        gitea.server.start()
        self._await_newest(gitea)
        time.sleep(max(0.0, cluster_back_at - time.monotonic()))
        there.cli("up")

    def _check(self) -> str:
        world, project = self._world, self._project
        name = project.name
        project.assert_equal(*self._targets.values())
        refs = world.here.refs(name)
        local = project.work.refs().items()
        assert refs == {ref: oid for ref, oid in local if not ref.startswith("refs/remotes/")}

        source = world.here.writes(name)
        counts = []
        for label, host in self._targets.items():
            writes = host.writes(name)
            found = violations(source, writes, refs)
            assert not found, (label, found[:10])
            self.writes += len(writes)
            counts.append(f"{len(writes)} writes at {label}")

        world.here.cli(f"repo delete {name} --permanent --yes")
        time.sleep(3)
        assert all(host.refs(name) == refs for host in self._targets.values())
        commits = project.work.git("rev-list", "--count", "--all").out.strip()
        return (
            f"{commits} commits, {len(refs)} refs and {len(project.work.files)} large files are "
            f"equal after the pushes {dict(self._pusher.done)}; the sender was killed "
            f"{self._options.kills} times, and {self._late_pushes} of its pushes came late; "
            f"{' and '.join(counts)} were in order"
        )

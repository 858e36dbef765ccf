"""Kills nodes and the broker at the worst moments (node/protocol/RULES.md C3–C8, R1, V6).

To leave a push in doubt, the tests use git's ``pre-push`` hook, which runs after git has read the
refs and before it sends anything. A fault point (node/common/fault_points.py) kills the coordinator
between the votes and the decision. The tests count the fault point's log lines, and fail if the
fault was never triggered.
"""

import re
import shutil
import sqlite3
import threading
import time
from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest

from tests.cluster import over
from tests.support.cluster.harness import (
    ABORT_S,
    DEADLINE_S,
    NODES,
    PATIENCE_S,
    Cluster,
    Ran,
    Work,
    git,
    timed,
    txns_of,
)
from tests.support.values.git import LARGE_BYTES
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster

GIT_S = 1.0
"""The tolerance in timing checks, to allow for git's own overhead and for a busy machine."""


def clear(ran: Ran) -> str:
    """Returns the line that explains a refused push.
    Asserts that this line exists and that there is no traceback."""
    assert ran.code != 0, ran.said
    assert "Traceback" not in ran.said
    lines = [
        line
        for line in ran.err.splitlines()
        if "remote rejected" in line or line.startswith("remote: ")
    ]
    assert lines, f"no line says why:\n{ran.said}"
    return lines[-1]


def refused_push(work: Work, url: str) -> tuple[Ran, float]:
    """Runs a push that may fail. Also returns how many seconds git waited for the node's responses,
    according to git's trace. Git's own work before and between the requests is excluded, because it
    takes seconds on a busy machine."""
    trace = work.path / ".git" / "curl-trace"
    trace.unlink(missing_ok=True)
    ran = work.git("push", url, "HEAD:main", ok=False, GIT_TRACE_CURL=str(trace))
    steps = re.findall(
        rb"^(\d\d):(\d\d):([\d.]+) +\S+ +(=> Send header: (?:GET|POST) |<= Recv )",
        trace.read_bytes(),
        re.M,
    )
    waited_s = last_at = 0.0
    for hours, minutes, seconds, what in steps:
        at = 3600 * int(hours) + 60 * int(minutes) + float(seconds)
        if what == b"<= Recv ":
            waited_s += (at - last_at) % 86_400
        last_at = at
    assert 0 < waited_s < ran.seconds, f"git's trace is not understood: {steps}"
    return ran, waited_s


def where(cluster: Cluster, name: str, oid: str) -> set[int]:
    """Returns the nodes that have recorded a ref update to ``oid``."""
    return {
        node
        for node in NODES
        for change in cluster.history(node, name)
        for each in change["requests"]
        if any(update["new"] == oid for update in each["updates"])
    }


# ---------------------------------------------------------------- nodes die


@pytest.mark.slow
@pytest.mark.alone
def test_a_push_needs_two_of_three_nodes_and_restarted_nodes_catch_up(
    cluster: Cluster, work: Work
) -> None:
    name = cluster.create()
    url = cluster.url(1, name)
    work.commit()
    assert "committed on 3/3" in work.git("push", url, "HEAD:main").err

    cluster.cli("kill", "node-3")
    cluster.tainted(3)
    second = work.commit()
    pushed = work.git("push", url, "HEAD:main")
    assert "committed on 2/3 (quorum 2)" in pushed.err

    cluster.cli("kill", "node-2")
    cluster.tainted(2)
    third = work.commit()
    refused, waited_s = refused_push(work, url)
    line = clear(refused)
    assert waited_s < DEADLINE_S + GIT_S
    assert "node-2" in line
    assert "node-3" in line
    for _ in range(3):
        later, later_s = refused_push(work, url)
        assert "node-2" in clear(later)
        assert later_s < GIT_S, "refused at once"

    cluster.start(2)
    cluster.start(3)
    with timed() as seconds:
        cluster.agree(name, timeout_s=10)
        print(  # noqa: T201
            f"\n{cluster.broker}: refused after {waited_s:.2f} s; "
            f"equal {seconds():.2f} s after both served again"
        )
        assert seconds() < 10
    for node in NODES:
        assert cluster.refs(node, name)["refs/heads/main"] in (second, third)
    held = where(cluster, name, third)
    assert held in (set(), {1, 2, 3})
    if "outcome unknown, transaction" in line:
        shown = settled(cluster, refused.transaction, 1)
        assert shown["outcome"] == ("committed" if held else "aborted")
        assert shown["settled_by"]
    else:
        assert not held, "aborted is for ever"
    assert re.search("committed on|Everything up-to-date", work.git("push", url, "HEAD:main").err)


@over("rabbitmq")
def test_a_push_fails_at_its_deadline_if_the_peers_do_not_respond(
    cluster: Cluster, work: Work
) -> None:
    """The peers are paused before git reads the refs.
    Reading the refs must not extend the total wait beyond the deadline."""
    name = cluster.create()
    url = cluster.url(1, name)
    work.commit()
    work.git("push", url, "HEAD:main")
    work.commit()
    cluster.pause(2)
    cluster.pause(3)
    refused, waited_s = refused_push(work, url)
    cluster.resume(2)
    cluster.resume(3)
    line = clear(refused)
    assert "node-2" in line
    assert "node-3" in line
    assert waited_s < DEADLINE_S + 1.0 + GIT_S / 2
    cluster.agree(name)


@pytest.mark.long
@pytest.mark.slow
@over("rabbitmq")
def test_a_push_does_not_hang_when_the_quorum_is_lost(cluster: Cluster, work: Work) -> None:
    """Node 2 dies after git has read the refs.
    The coordinator may send a prepare before it notices the failure."""
    name = cluster.create()
    url = cluster.url(1, name)
    first = work.commit()
    work.git("push", url, "HEAD:main")
    cluster.kill(3)
    doubtful = work.commit()
    work.hook("pre-push", cluster.will_be_killed(2))
    refused, waited_s = refused_push(work, url)
    line = clear(refused)
    assert waited_s < DEADLINE_S + GIT_S + ABORT_S
    assert re.search(r"quorum not reached|outcome unknown|nothing was sent", line), line
    assert "node-2" in line
    cluster.start(2, 3)
    shown = (
        settled(cluster, refused.transaction, 1) if "outcome unknown, transaction" in line else None
    )
    cluster.wait_ready()
    cluster.agree(name)
    held = where(cluster, name, doubtful)
    assert held in (set(), {1, 2, 3})
    if shown:
        assert (shown["outcome"] == "committed") == bool(held)
    else:
        assert not held, "aborted is for ever"
    assert cluster.ls_remote(2, name) == {"refs/heads/main": doubtful if held else first}


def settled(cluster: Cluster, txn: str, node: int) -> dict[str, object]:
    """Waits until ``tx show`` reports "committed" or "aborted". Until then, all replicas may still
    show the old version."""

    def certain() -> dict[str, object] | None:
        shown = cluster.tx_show(txn, node)
        return shown if shown["outcome"] in ("committed", "aborted") else None

    return wait(certain, PATIENCE_S, f"node-{node} can tell what became of {txn}", 0.5)


@over("rabbitmq")
@pytest.mark.slow
def test_tx_show_eventually_reports_the_outcome_of_an_in_doubt_push(
    cluster: Cluster, work: Work
) -> None:
    """Node 1 sends its prepare message while both peers are paused.
    The peers are then restarted."""
    name = cluster.create()
    url = cluster.url(1, name)
    first = work.commit()
    work.git("push", url, "HEAD:main")
    doubtful = work.commit()
    work.hook("pre-push", cluster.will_be_paused(2, 3))
    refused, waited_s = refused_push(work, url)
    for _ in range(3):
        if "nothing was sent" not in clear(refused):
            break
        # Git was slow, so node 1 noticed that its peers were paused and sent nothing. Try again.
        cluster.resume(2)
        cluster.resume(3)
        cluster.wait_ready()
        work.hook("pre-push", cluster.will_be_paused(2, 3))
        refused, waited_s = refused_push(work, url)
    line = clear(refused)
    assert "outcome unknown" in line, line
    assert "node-2" in line, "it names the nodes"
    assert "node-3" in line
    assert f"/transactions/{refused.transaction}?repo={name}&base=2 " in line
    assert waited_s < DEADLINE_S + ABORT_S + GIT_S
    cluster.kill(2, 3)
    cluster.start(2, 3)
    back_at = time.time()
    cluster.wait_ready()
    cluster.agree(name)
    shown = settled(cluster, refused.transaction, 1)
    cluster.agree(name)
    # Excludes the command's startup time.
    settled_s = datetime.fromisoformat(str(shown["settled_at"])).timestamp() - back_at
    print(  # noqa: T201
        f"\n{cluster.broker}: unknown after {waited_s:.2f} s, "
        f"{shown['outcome']} after {settled_s:.2f} s"
    )
    assert settled_s < 12
    assert shown["settled_by"], shown
    held = where(cluster, name, doubtful)
    assert held == ({1, 2, 3} if shown["outcome"] == "committed" else set())
    for node in NODES:
        assert cluster.ls_remote(node, name) == {"refs/heads/main": doubtful if held else first}
    (work.path / ".git/hooks/pre-push").unlink()
    assert "Everything up-to-date" in work.git("push", url, "HEAD:main").err or not held


# ---------------------------------------------------------------- the coordinator dies


@pytest.mark.slow
def test_peers_commit_a_change_whose_coordinator_died_after_the_votes(
    cluster: Cluster, work: Work
) -> None:
    """A quorum has accepted the change, so the node that settles it must commit it, never abort it
    (C3)."""
    name = cluster.create()
    fault = "before-decision"
    first = work.commit()
    work.git("push", cluster.url(2, name), "HEAD:main")
    cluster.agree(name)
    cluster.arm(fault, 1)
    doubtful = work.commit()
    cut = work.git("push", cluster.url(1, name), "HEAD:main", ok=False)
    died_at = time.time()
    assert cut.code != 0
    assert cluster.fired(1, fault) == 1, "the fault did not fire"
    wait(
        lambda: all(len(cluster.history(node, name)) == 3 for node in (2, 3)),
        PATIENCE_S,
        "the others settle",
    )
    learned = [
        datetime.fromisoformat(cluster.history(node, name)[2]["committed_at"]) for node in (2, 3)
    ]
    # Use the nodes' timestamps, since this process may poll late.
    settled_s = max(learned).timestamp() - died_at
    print(f"\n{cluster.broker}, {fault}: settled {settled_s:.2f} s after the coordinator's death")  # noqa: T201
    assert settled_s < 2 * DEADLINE_S
    cluster.agree(name, 2, 3)
    assert cluster.ls_remote(3, name) == {"refs/heads/main": doubtful}, first
    cluster.start(1)
    cluster.agree(name)
    assert where(cluster, name, doubtful) == {1, 2, 3}
    (txn,) = txns_of(cluster.history(2, name)[2])
    told = {node: settled(cluster, txn, node) for node in NODES}
    for shown in told.values():
        assert shown["outcome"] == "committed"
        assert shown["version"] == 3
        assert shown["node_id"] == "node-1"
    assert re.search(
        r"decided by node-[123] at ballot|found in history", str(told[1]["settled_by"])
    ), told[1]


@pytest.mark.long
@pytest.mark.slow
def test_an_in_doubt_push_is_settled_when_both_dead_voters_restart(
    rabbitmq: Cluster, work: Work
) -> None:
    """Both peers accept durably but never reply.
    The coordinator must not report an abort, and all three nodes must agree."""
    cluster = rabbitmq
    name = cluster.create()
    first = work.commit()
    work.git("push", cluster.url(1, name), "HEAD:main")
    cluster.agree(name)  # wait, so that a late message from the first push cannot trigger the fault
    cluster.arm("after-accept", 2, 3)
    doubtful = work.commit()
    refused = work.git("push", cluster.url(1, name), "HEAD:main", ok=False)
    line = clear(refused)
    assert "outcome unknown" in line, line
    wait(
        lambda: cluster.fired(2, "after-accept") == cluster.fired(3, "after-accept") == 1,
        PATIENCE_S,
        "both faults fire",
    )
    cluster.start(2, 3)
    shown = settled(cluster, refused.transaction, 1)
    cluster.wait_ready()
    cluster.agree(name)
    held = where(cluster, name, doubtful)
    assert held == ({1, 2, 3} if shown["outcome"] == "committed" else set())
    assert cluster.ls_remote(2, name) == {"refs/heads/main": doubtful if held else first}


# ---------------------------------------------------------------- the broker dies


class Pusher(threading.Thread):
    """Pushes one commit after another to its own branch until it is stopped, and records the
    outcome of each push."""

    def __init__(self, cluster: Cluster, node: int, name: str, work: Work) -> None:
        super().__init__(name=f"pusher to node-{node}")
        self.branch = f"refs/heads/from-{node}"
        self.work = work
        self.acknowledged: list[tuple[float, str]] = []
        """The time and commit of each acknowledged push."""
        self.refused: list[tuple[float, Ran]] = []
        self._url = cluster.url(node, name)
        self._ended = threading.Event()

    def run(self) -> None:
        while not self._ended.is_set():
            oid = self.work.commit()
            pushed = self.work.git("push", self._url, f"HEAD:{self.branch}", ok=False)
            if pushed.code == 0:
                self.acknowledged.append((time.monotonic(), oid))
            else:
                self.refused.append((time.monotonic(), pushed))
                self._ended.wait(0.5)  # leave CPU time for the starting broker

    def stop(self) -> None:
        self._ended.set()
        self.join(timeout=60)
        assert not self.is_alive()


@pytest.mark.long
@pytest.mark.slow
def test_no_push_fails_when_the_broker_is_killed(own_rabbitmq: Cluster, tmp_path: Path) -> None:
    cluster = own_rabbitmq
    name = cluster.create()
    pushers = [Pusher(cluster, node, name, Work.init(tmp_path / f"work-{node}")) for node in (1, 2)]

    def wait_for_pushes(what):
        before = {pusher: len(pusher.acknowledged) for pusher in pushers}
        wait(
            lambda: all(len(pusher.acknowledged) >= before[pusher] + 3 for pusher in pushers),
            PATIENCE_S,
            what,
        )

    for pusher in pushers:
        pusher.start()
    try:
        wait_for_pushes("pushes work")
        cluster.broker_kill()
        wait_for_pushes("pushes continue without the broker")
        for node in NODES:
            assert cluster.ls_remote(node, name)
            assert cluster.get(node, "/health").body["broker"]["state"] == "down"
            assert cluster.get(node, "/readyz?role=write").ok
        cluster.create(3)
        cluster.broker_start()
        cluster.wait_ready()
        wait_for_pushes("pushes continue with the broker")
    finally:
        for pusher in pushers:
            pusher.stop()
    cluster.agree(name)
    for pusher in pushers:
        assert not pusher.refused
        for node in NODES:
            tip = cluster.refs(node, name)[pusher.branch]
            lost = {oid for _, oid in pusher.acknowledged} - set(
                pusher.work.git("rev-list", tip).out.split()
            )
            assert not lost, f"node-{node} lost {lost}"
            git("fsck", "--strict", cwd=cluster.bare(node, name))


# ---------------------------------------------------------------- crashes of everything


@pytest.mark.slow
@over("rabbitmq")
def test_acknowledged_pushes_survive_a_crash_of_all_nodes(
    cluster: Cluster, work: Work, tmp_path: Path
) -> None:
    names = [cluster.create(node) for node in NODES]
    expected: dict[str, dict[str, str]] = {name: {} for name in names}
    for number in range(9):
        name = names[number % 3]
        node = 1 + (number // 2) % 3
        oid = work.commit(size=200 if number != 4 else 300_000)
        work.git("push", cluster.url(node, name), f"HEAD:refs/heads/b{number}")
        expected[name][f"refs/heads/b{number}"] = oid
    cluster.kill(*NODES)
    cluster.up()
    cluster.wait_ready()
    for name in names:
        for node in NODES:
            # This read waits until the last push is settled (J1).
            assert cluster.ls_remote(node, name) == expected[name]
            assert cluster.refs(node, name) == expected[name]
            assert cluster.disk_refs(node, name) == expected[name]
            git("fsck", "--strict", cwd=cluster.bare(node, name))


def synced_version(cluster: Cluster, node: int, name: str, copy: Path) -> int:
    """Returns the synced version from a copy of a dead node's journal.
    Opening the original would trigger a checkpoint."""
    shutil.copytree(cluster.home / f"node-{node}" / "data" / ".journal", copy)
    with closing(sqlite3.connect(copy / "journal.sqlite")) as journal:
        return int(
            journal.execute(
                "SELECT synced FROM registers WHERE repository = ?", (name,)
            ).fetchone()[0]
        )


def test_a_push_that_was_not_synced_is_replayed_from_the_journal(
    direct: Cluster, work: Work, tmp_path: Path
) -> None:
    """Simulates a power cut: the node is killed before it synced the repository, and the
    repository's files are lost."""
    name = direct.create()
    first = work.commit()
    work.git("push", direct.url(1, name), "HEAD:main")
    # Retry, because on a busy machine the node may sync before it is killed.
    for version in range(3, 8):
        synced = set((direct.bare(1, name) / "objects" / "pack").iterdir())
        second = work.commit()
        work.git("push", direct.url(1, name), "HEAD:main", "HEAD:refs/heads/new")
        bare = direct.bare(1, name)
        direct.kill(1)
        if synced_version(direct, 1, name, tmp_path / f"journal-{version}") < version:
            break
        direct.start(1)
        direct.wait_ready()
    else:
        pytest.fail("node-1 always synced before it was killed")
    assert direct.disk_refs(1, name) == {"refs/heads/main": second, "refs/heads/new": second}
    for path in set((bare / "objects" / "pack").iterdir()) - synced:
        path.unlink()
    (bare / "packed-refs").unlink(missing_ok=True)
    for ref in [path for path in (bare / "refs").rglob("*") if path.is_file()]:
        ref.unlink()
    direct.start(1)
    assert (
        direct.disk_refs(1, name)
        == direct.refs(1, name)
        == {"refs/heads/main": second, "refs/heads/new": second}
    )
    git("fsck", "--strict", cwd=bare)
    assert direct.agree(name) == version, first


@pytest.mark.long
@pytest.mark.slow
def test_an_acknowledged_push_survives_an_immediate_kill_of_its_node(
    rabbitmq: Cluster, work: Work
) -> None:
    cluster = rabbitmq
    name = cluster.create()
    for _ in range(2):
        oid = work.commit()
        work.git("push", cluster.url(1, name), "HEAD:main")
        cluster.kill(1)
        cluster.start(1)
        cluster.wait_ready()
        # Node 1 may have died before applying the push (J1).
        assert cluster.ls_remote(1, name) == {"refs/heads/main": oid}
        assert cluster.disk_refs(1, name) == cluster.refs(1, name) == {"refs/heads/main": oid}
        git("fsck", "--strict", cwd=cluster.bare(1, name))
    cluster.agree(name)


def test_a_lagging_node_catches_up_on_pushes_of_any_size_and_on_deletions(
    direct: Cluster, work: Work
) -> None:
    name = direct.create()
    doomed = direct.create()
    work.commit()
    work.git("push", direct.url(1, name), "HEAD:main", "HEAD:refs/heads/gone")
    direct.kill(3)
    work.commit(size=LARGE_BYTES)
    work.git("push", direct.url(2, name), "HEAD:main")
    work.git("push", direct.url(1, name), ":refs/heads/gone")
    work.git("push", direct.url(1, name), "HEAD:refs/tags/v1")
    direct.cli("repo", "delete", doomed, "--yes", "--node", "1")
    fresh = direct.create()
    work.git("push", direct.url(1, fresh), "HEAD:main")
    direct.start(3)
    direct.agree(name)
    direct.agree(fresh)
    assert direct.disk_refs(3, name) == {"refs/heads/main": work.tip(), "refs/tags/v1": work.tip()}
    git("fsck", "--strict", cwd=direct.bare(3, name))
    wait(
        lambda: direct.local(3, f"/repos/{doomed}").status == 404,
        PATIENCE_S,
        "node-3 learns of the deletion",
    )
    wait(lambda: not direct.folder_of(3, doomed).exists(), 20, "node-3 removes the folder")

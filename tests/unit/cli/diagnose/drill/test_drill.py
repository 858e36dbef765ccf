"""Tests ``gitquorum drill`` with fake nodes and faults: its preconditions, its cleanup, and its
interpretation of results."""

import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from api.git.pkt import pkt
from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import Home
from node.cli.diagnose.drill import doubts as drill_doubts
from node.cli.diagnose.drill import drill
from node.cli.diagnose.drill import round as drill_round
from node.cli.diagnose.drill.doubts import Doubts
from node.cli.diagnose.drill.interrupts import Interrupts
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import ZERO, Client, Fate, Pushed, commit, meaning
from node.cli.diagnose.drill.round import DrillLimits, Round, run_round
from node.cli.diagnose.drill.targets import Fault, Target, why_not
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder
from tests.support.waiting import wait


def pushed(
    node: str = "n",
    fate: Fate = Fate.ACKNOWLEDGED,
    txn: str = "",
    new: str = "a" * 40,
    at: float = 1.0,
) -> Pushed:
    return Pushed(node, "refs/heads/x", ZERO, new, at, at + 0.1, fate, txn)


# ---------------------------------------------------------------- one push


def report(line: bytes, remark: bytes = b"") -> bytes:
    inner = pkt(b"unpack ok\n") + pkt(line) + b"0000"
    said = pkt(b"\x02" + remark) if remark else b""
    return said + pkt(b"\x01" + inner) + b"0000"


@pytest.mark.parametrize(
    ("body", "fate"),
    [
        (
            report(
                b"ok refs/heads/x\n", b"gitquorum: version 2 committed on 3/3 (quorum 2) tx tx-1-2"
            ),
            Fate.ACKNOWLEDGED,
        ),
        (
            report(b"ng refs/heads/x outcome unknown, transaction tx-9; it is being settled\n"),
            Fate.UNKNOWN,
        ),
        (report(b"ng refs/heads/x quorum not reached (1/2)\n"), Fate.REFUSED),
        (report(b"ng refs/heads/x\n"), Fate.REFUSED),
        (report(b"ok refs/heads/x\n")[:-14], Fate.UNKNOWN),
        (b"", Fate.UNKNOWN),
        (b"zzzz", Fate.UNKNOWN),
    ],
)
def test_the_push_outcome_is_parsed_from_a_complete_or_truncated_report(
    body: bytes, fate: Fate
) -> None:
    assert meaning(body)[0] is fate


def test_a_generated_commit_is_contained_in_its_pack() -> None:
    first, _ = commit(ZERO, "one\n")
    second, pack = commit(first, "two\n")
    assert first != second
    assert pack[:12] == b"PACK\0\0\0\x02\0\0\0\x03"


@pytest.mark.parametrize("sent", [False, True])
def test_the_outcome_of_a_push_is_unknown_only_if_the_push_was_sent(sent: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]

        def cut() -> None:
            connection, _ = listener.accept()
            connection.recv(65536)
            connection.close()

        if sent:
            threading.Thread(target=cut, daemon=True).start()
        else:
            listener.close()
        oid, pack = commit(ZERO, "x\n")
        done = Client("n", f"http://127.0.0.1:{port}", "a/b", 5).push(
            "refs/heads/x", ZERO, oid, pack
        )
    assert done.fate is (Fate.UNKNOWN if sent else Fate.UNREACHABLE)


class Scripted:
    """A client whose pushes have scripted outcomes."""

    def __init__(self, node: str, fates: list[Fate]) -> None:
        self.node = node
        self.fates = fates
        self.seen: list[tuple[str, str]] = []

    def push(self, ref: str, old: str, new: str, pack: bytes) -> Pushed:
        self.seen.append((ref, old))
        fate = self.fates.pop(0) if self.fates else Fate.ACKNOWLEDGED
        return Pushed(self.node, ref, old, new, time.monotonic(), time.monotonic(), fate)

    def close(self) -> None:
        return None


def test_the_drill_pushes_to_a_new_branch_after_an_unknown_outcome() -> None:
    client = Scripted("n", [Fate.ACKNOWLEDGED, Fate.REFUSED, Fate.UNKNOWN, Fate.ACKNOWLEDGED])
    told: list[Pushed] = []
    lane = Lane([client], "b", on_push=told.append)  # type: ignore[list-item]
    made = [lane.once() for _ in range(5)]
    first = made[0].new
    assert client.seen[:3] == [
        ("refs/heads/b", ZERO),
        ("refs/heads/b", first),
        ("refs/heads/b", first),
    ]
    assert client.seen[3] == ("refs/heads/b-2", ZERO)
    assert client.seen[4] == ("refs/heads/b-2", made[3].new)
    assert told == made


# ---------------------------------------------------------------- a round


@dataclass
class Scene:
    """The responses of the fake cluster."""

    log: list[str] = field(default_factory=list)
    fates: dict[str, Fate] = field(default_factory=dict)
    versions: dict[str, int | None] = field(default_factory=dict)
    equal: bool = True
    pushes: list[Pushed] = field(default_factory=list)

    def pushes_since(self, moment: float, *nodes: str) -> list[Pushed]:
        return [
            each for each in list(self.pushes) if each.node in nodes and each.began_at >= moment
        ]


class Told:
    """A fake fault that records when it begins and ends."""

    def __init__(self, scene: Scene, kind: str = "kill", fails: bool = False) -> None:
        self.kind = kind
        self.target = Target("node-1", "http://1")
        self._scene = scene
        self._fails = fails
        self.began_at = 0.0

    def begin(self) -> None:
        self.began_at = time.monotonic()
        self._scene.log.append("begin")
        self._scene.fates["node-1"] = Fate.UNREACHABLE
        if self._fails:
            raise CommandError("it does not work")

    def end(self) -> None:
        """Waits until both lanes have pushed during the fault, because a stall can use up the whole
        hold time."""
        now = time.monotonic()
        since = self._scene.pushes_since
        wait(
            lambda: since(now, "node-1") and len(since(now, "node-2", "node-3")) > 5,
            what="both lanes push",
            pause_s=0.005,
        )
        self._scene.log.append("end")
        self._scene.fates.pop("node-1", None)


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    scene = Scene()

    class FakeClient(Scripted):
        def push(self, ref: str, old: str, new: str, pack: bytes) -> Pushed:
            began_at = time.monotonic()
            time.sleep(0.002)
            fate = scene.fates.get(self.node, Fate.ACKNOWLEDGED)
            done = Pushed(
                self.node, ref, old, new, began_at, time.monotonic(), fate, reason="as told"
            )
            scene.pushes.append(done)
            return done

    monkeypatch.setattr(
        drill_round, "_client", lambda target, repository: FakeClient(target.id, [])
    )
    monkeypatch.setattr(
        drill_round, "version_of", lambda target, repository: scene.versions.get(target.id, 7)
    )
    monkeypatch.setattr(
        drill_round, "all_equal", lambda targets, repository, timeout_s=0.0: scene.equal
    )
    monkeypatch.setattr(drill_round, "BEFORE_S", 0.02)
    monkeypatch.setattr(drill_round, "AFTER_S", 0.02)
    monkeypatch.setattr(drill_round, "CURRENT_TIMEOUT_S", 0.2)
    monkeypatch.setattr(drill_doubts.NodeHistory, "read", lambda self: False)
    return scene


OTHERS = (Target("node-2", "http://2"), Target("node-3", "http://3"))


def go(scene: Scene, fault: Fault | None = None, **changes: Any) -> Round:
    limits = replace(DrillLimits(), **changes)
    return run_round(
        fault or Told(scene), OTHERS, "a/b", "r", hold_s=0.1, limits=limits, say=lambda line: None
    )


def test_a_drill_round_passes_if_nothing_goes_wrong(scene: Scene) -> None:
    fault = Told(scene)
    seen = go(scene, fault)
    assert scene.log == ["begin", "end"]
    assert seen.ok, seen.problems
    assert seen.attempts == seen.acknowledged > 5
    assert seen.availability == 1.0
    assert seen.through_it["unreachable"] >= 1
    assert seen.first_push_s is not None
    first = scene.pushes_since(fault.began_at, "node-2", "node-3")[0]
    earliest_fault_at = scene.pushes[0].ended_at + drill_round.BEFORE_S
    assert 0 < seen.first_push_s <= first.ended_at - earliest_fault_at
    shown = seen.as_dict()
    assert shown["ok"]
    assert shown["in_doubt"] == []


def test_a_drill_round_fails_if_a_healthy_node_refuses_pushes(scene: Scene) -> None:
    class Worse(Told):
        def begin(self) -> None:
            super().begin()
            scene.fates["node-2"] = Fate.REFUSED

    seen = go(scene, Worse(scene))
    assert not seen.ok
    assert seen.refused > 0
    assert any("other nodes were acknowledged" in problem for problem in seen.problems)
    assert seen.failures
    assert "as told" in seen.failures[0]


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"versions": {"node-1": 3}}, "was not current"),
        ({"equal": False}, "the replicas are not equal"),
    ],
)
def test_a_drill_round_fails_if_the_node_stays_down_or_has_diverged(
    scene: Scene, change: dict[str, Any], problem: str
) -> None:
    for name, value in change.items():
        setattr(scene, name, value)
    seen = go(scene)
    assert any(problem in each for each in seen.problems), seen.problems


def test_a_drill_round_fails_if_the_outcome_of_a_push_stays_unknown(scene: Scene) -> None:
    scene.equal = False

    class Doubtful(Told):
        def begin(self) -> None:
            super().begin()
            scene.fates["node-1"] = Fate.UNKNOWN

    seen = go(scene, Doubtful(scene))
    assert seen.doubts
    assert any("is not settled" in problem for problem in seen.problems)


@pytest.mark.parametrize("error", [CommandError("it does not work"), KeyboardInterrupt()])
def test_a_fault_is_undone_after_any_exception(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, error: BaseException
) -> None:
    if isinstance(error, CommandError):
        with pytest.raises(CommandError, match="does not work"):
            go(scene, Told(scene, fails=True))
    else:
        fault = Told(scene)

        def interrupted(line: str) -> None:
            raise error

        with pytest.raises(KeyboardInterrupt):
            run_round(fault, OTHERS, "a/b", "r", hold_s=0.1, limits=DrillLimits(), say=interrupted)
    assert scene.log == ["begin", "end"]


def test_no_fault_is_injected_if_pushes_already_fail(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drill_round, "FIRST_PUSH_TIMEOUT_S", 0.5)
    scene.fates = {"node-2": Fate.REFUSED, "node-3": Fate.REFUSED}
    with pytest.raises(CommandError, match="before the fault"):
        go(scene)
    assert scene.log == []


# ---------------------------------------------------------------- doubts


class Ledger:
    """Fakes the histories and transaction outcomes reported by the watchers."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.version = 5
        self.oids: set[str] = set()
        self.outcomes: dict[str, str] = {}

        def read(history: drill_doubts.NodeHistory) -> bool:
            history.version = self.version
            history.oids = set(self.oids)
            return True

        monkeypatch.setattr(drill_doubts.NodeHistory, "read", read)
        monkeypatch.setattr(
            Doubts, "_reported_outcome", lambda doubts, txn: self.outcomes.get(txn, "")
        )


def test_a_push_outcome_is_resolved_from_history_or_its_transaction_record(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = Ledger(monkeypatch)
    doubts = Doubts(OTHERS, "a/b")
    doubts.add(pushed(fate=Fate.UNKNOWN, new="b" * 40))
    doubts.add(pushed(fate=Fate.UNKNOWN, txn="tx-1"))
    doubts.add(pushed(fate=Fate.UNKNOWN, txn="tx-2", new="c" * 40))
    doubts.poll()
    assert [doubt.outcome for doubt in doubts.all()] == ["", "", ""]
    ledger.oids = {"b" * 40}
    ledger.outcomes = {"tx-1": "aborted"}
    doubts.poll()
    assert [doubt.outcome for doubt in doubts.all()] == ["committed", "aborted", ""]


def test_a_push_sent_to_a_dead_node_counts_as_uncommitted_two_versions_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = Ledger(monkeypatch)
    for forgotten, expected in (("n", "never committed"), ("", "")):
        ledger.version = 5
        doubts = Doubts(OTHERS, "a/b", forgotten)
        doubts.add(pushed(fate=Fate.UNKNOWN))
        doubts.poll()
        ledger.version = 6
        doubts.poll()
        assert doubts.all()[0].outcome == "", "it may be that very version's successor"
        ledger.version = 7
        doubts.poll()
        assert doubts.all()[0].outcome == expected


def test_a_push_presumed_lost_is_reported_as_committed_if_it_appears_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = Ledger(monkeypatch)
    doubts = Doubts(OTHERS, "a/b", "n")
    push = pushed(fate=Fate.UNKNOWN)
    doubts.add(push)
    for version in (5, 7):
        ledger.version = version
        doubts.poll()
    assert doubts.all()[0].outcome == "never committed"
    ledger.version = 8
    ledger.oids = {push.new}
    doubts.start()
    assert [doubt.outcome for doubt in doubts.close(True)] == ["committed"]


@pytest.mark.long
def test_an_unresolved_push_counts_as_uncommitted_only_if_all_replicas_agree(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Ledger(monkeypatch)
    for equal, expected in ((True, "never committed"), (False, "")):
        doubts = Doubts(OTHERS, "a/b")
        doubts.start()
        doubts.add(pushed(fate=Fate.UNKNOWN))
        assert doubts.close(equal)[0].outcome == expected


# ---------------------------------------------------------------- the command


@pytest.mark.parametrize(
    ("arguments", "word"),
    [
        ((None, "kill,bomb", 5), "bomb"),
        ((0, None, 5), "--rounds"),
        ((101, None, 5), "--rounds"),
        ((1, None, 51), "--hold"),
    ],
)
def test_an_invalid_plan_is_refused(arguments: tuple[Any, ...], word: str) -> None:
    with refused(Exit.USAGE, word):
        drill.Plan.of(*arguments, DrillLimits())


def test_no_fault_is_injected_into_a_remote_or_unreachable_node() -> None:
    target = Target("node-1", "http://127.0.0.1:1")
    assert "given by URL" in why_not("kill", target)
    assert "given by URL" in why_not("pause", target)
    assert "does not answer" in why_not("partition", target)


def test_an_unsupported_fault_is_skipped_unless_explicitly_requested(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        drill, "why_not", lambda kind, target: "no token" if kind == "partition" else ""
    )
    assert drill._possible(OTHERS, ()) == (["kill", "pause"], {"partition": "no token"})
    with refused(Exit.USAGE, "partition.*no token"):
        drill._possible(OTHERS, ("partition",))


HERE = [{"node_id": name, "state": "alive"} for name in ("node-2", "node-3")]
AWAY = [{"node_id": "node-2", "state": "suspected"}, HERE[1]]


@pytest.mark.parametrize(
    ("ready", "health", "word"),
    [
        (503, {"peers": HERE}, "node-1"),
        (200, {"peers": AWAY}, "cannot reach node-2"),
        (200, {"peers": HERE, "problem": "alarm on x"}, "alarm"),
        (200, {"peers": HERE[:1]}, "has 1 peers"),
    ],
)
def test_a_drill_refuses_to_run_on_an_unhealthy_cluster(
    ready: int, health: dict[str, Any], word: str
) -> None:
    with node(ready, health) as url:
        targets = [Target(f"node-{number}", url) for number in (1, 2, 3)]
        asked: list[str] = []

        def confirm(question: str) -> bool:
            asked.append(question)
            return True

        with refused(Exit.UNAVAILABLE, word):
            drill.drill(
                Home(Path("/nonexistent/drill")), targets, drill.Plan(), Recorder(), confirm
            )
        assert not asked


def test_a_drill_needs_three_nodes_and_a_confirmation(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(CommandError, match="three nodes"):
        drill.drill(
            Home(Path("/nonexistent/drill")),
            OTHERS,
            drill.Plan(),
            Recorder(),
            lambda question: True,
        )
    monkeypatch.setattr(drill, "_check_well", lambda targets, timeout_s: None)
    monkeypatch.setattr(drill, "why_not", lambda kind, target: "")
    with pytest.raises(CommandError, match="canceled"):
        drill.drill(
            Home(Path("/nonexistent/drill")),
            (*OTHERS, *OTHERS),
            drill.Plan(),
            Recorder(),
            Mock(side_effect=CommandError("canceled")),
        )


def test_only_one_drill_runs_at_a_time(tmp_path: Path) -> None:
    home = Home(tmp_path)
    with drill._alone(home), pytest.raises(CommandError, match="another drill"), drill._alone(home):
        pass


def test_interrupts_are_deferred_during_cleanup() -> None:
    steps = []

    def undo() -> None:
        with Interrupts() as interrupts:
            with interrupts.held():
                os.kill(os.getpid(), signal.SIGTERM)
                os.kill(os.getpid(), signal.SIGINT)
                steps.append("undone")
            steps.append("not reached")

    def receive(number: int) -> None:
        with Interrupts():
            os.kill(os.getpid(), number)
            time.sleep(1)

    with pytest.raises(KeyboardInterrupt):
        undo()
    assert steps == ["undone"]
    before = signal.getsignal(signal.SIGHUP)
    for number in (signal.SIGTERM, signal.SIGHUP):
        with pytest.raises(KeyboardInterrupt):
            receive(number)
    assert signal.getsignal(signal.SIGHUP) is before


def test_ctrl_c_is_deferred_until_the_fault_is_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs the whole drill: a second Ctrl-C must not interrupt the restart of the killed node."""
    undone: list[str] = []

    def interrupted(
        fault: Fault,
        *_: Any,
        undoing: Callable[[], AbstractContextManager[None]] = nullcontext,
        **__: Any,
    ) -> Round:
        with undoing():
            os.kill(os.getpid(), signal.SIGINT)
            undone.append(fault.kind)
        raise AssertionError("the interrupt is raised at the end of the block")

    for name in ("_check_well", "_create", "_remove"):
        monkeypatch.setattr(drill, name, lambda *_: None)
    monkeypatch.setattr(drill, "why_not", lambda kind, target: "")
    monkeypatch.setattr(drill, "run_round", interrupted)
    targets = (*OTHERS, Target("node-1", "http://1"))
    with pytest.raises(CommandError, match="the fault was undone"):
        drill.drill(
            Home(Path("/nonexistent/drill")),
            targets,
            drill.Plan(),
            Recorder(),
            lambda question: True,
        )
    assert undone == ["kill"]


def node(ready: int, health: dict[str, Any]) -> Serving:
    return Serving(ready, health)


class Serving:
    """A context manager that serves fixed /readyz and /health responses and returns its URL."""

    def __init__(self, ready: int, health: dict[str, Any]) -> None:
        import json

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, body = (ready, {}) if self.path.startswith("/readyz") else (200, health)
                data = json.dumps(body).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            def log_message(self, *_: object) -> None:
                return None

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(0.02,), daemon=True
        )

    def __enter__(self) -> str:
        self._thread.start()
        return f"http://127.0.0.1:{self._server.server_address[1]}"

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

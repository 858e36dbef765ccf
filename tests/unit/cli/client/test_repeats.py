"""Which requests a command repeats, and how long it waits for a node, against a scripted server."""

import threading
from collections.abc import Iterator
from typing import Any

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.client import repeats, rest, writes
from node.cli.client.connection import patient_response
from node.cli.client.errors import Exit
from node.cli.client.progress import reporting_requests_to
from node.cli.client.records import change
from node.cli.client.rest import NodeSilent, request
from node.cli.client.sending.push import PushOptions, push
from node.cli.command.output import Output
from node.cli.command.repo import repositories as repos
from node.protocol.timing import Timing
from tests.support.exits import refused
from tests.support.fakes.canned_server import Answer, Asked, Server, answering
from tests.support.fakes.command_cluster import Recorder

READY = "GET /readyz?role=write"
LOOKUP = "/transactions/tx-7?repo=a/b&base=0"
UNKNOWN: Answer = (202, {}, {"Location": LOOKUP})
DONE: Answer = (
    200,
    {"version": 1, "quorum": 2, "transaction_id": "tx-1", "committed_on": [], "changed": True},
    {},
)


@pytest.fixture(autouse=True)
def printed_repeats():
    with reporting_requests_to(Output()):
        yield


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(repeats, "PAUSES_S", (0, 0, 0))
    with answering(Server()) as told:
        told.answer(READY, 200, {})
        yield told


def script(server: Server, *answers: Answer) -> list[Asked]:
    """Gives the answers in turn, and then repeats the last.
    Returns the requests that have received them."""
    asked: list[Asked] = []

    def answer(each: Asked) -> Answer:
        asked.append(each)
        return answers[min(len(asked), len(answers)) - 1]

    server.otherwise = answer
    return asked


def refusal(slug: str, status: int = 503, after: str = "0") -> Answer:
    return (
        status,
        {"type": f"/problems/{slug}", "detail": "not now"},
        {"Retry-After": after} if after else {},
    )


@pytest.mark.parametrize(
    ("method", "first", "is_repeated"),
    [
        ("POST", refusal("quorum-not-reached"), True),
        ("DELETE", refusal("busy"), True),
        ("POST", refusal("too-many-requests", 429), True),
        ("GET", refusal("read-unavailable"), True),
        ("PATCH", refusal("read-unavailable"), True),
        ("GET", refusal("no-answer", 502), True),
        ("POST", refusal("read-unavailable"), False),
        ("PATCH", refusal("no-answer", 502), False),
        ("GET", refusal("storage-failed", after="10"), False),
        ("GET", refusal("busy", after=""), False),
        ("GET", refusal("internal-error", 500), False),
    ],
)
def test_only_a_safe_request_is_repeated(
    server: Server, capsys: Any, method: str, first: Answer, is_repeated: bool
) -> None:
    asked = script(server, first, DONE)
    assert request(server.url, method, "/thing").ok is is_repeated
    assert (len(asked), capsys.readouterr().err) == (
        (2, "trying again in 0 s: not now\n") if is_repeated else (1, "")
    )


@pytest.mark.parametrize(("readiness", "attempts"), [(200, 4), (503, 1)])
def test_repeats_are_bounded_and_need_a_quorum(
    server: Server, readiness: int, attempts: int
) -> None:
    server.answer(READY, readiness, {})
    asked = script(server, refusal("quorum-not-reached"))
    with refused(Exit.UNAVAILABLE, "a/b was not created: not now"):
        repos.create(server.url, "a/b", Recorder())
    assert len(asked) == attempts


def test_a_probe_is_not_repeated(server: Server) -> None:
    asked = script(server, refusal("busy"), DONE)
    assert rest.get(server.url, "/health", 3.0).status == 503
    assert len(asked) == 1


@pytest.mark.parametrize(("outcome", "attempts"), [("aborted", 2), ("committed", 1)])
def test_an_unknown_edit_is_repeated_only_if_it_was_aborted(
    server: Server, outcome: str, attempts: int
) -> None:
    server.answer(f"GET {LOOKUP}", 200, {"outcome": outcome})
    asked = script(server, UNKNOWN, DONE)
    assert change(server.url, {"ada": {"kind": "user"}}, "failed", check_with="")["changed"]
    assert len(asked) == attempts


def test_an_edit_that_stays_unknown_is_not_repeated(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writes, "LOOKUP_S", 0.05)
    monkeypatch.setattr(writes, "POLL_S", 0.01)
    server.answer(f"GET {LOOKUP}", 200, {"outcome": "unknown"})
    asked = script(server, UNKNOWN, DONE)
    with refused(Exit.UNKNOWN, "gitquorum tx show tx-7"):
        change(server.url, {"ada": {"kind": "user"}}, "failed", check_with="")
    assert len(asked) == 1


@pytest.mark.parametrize("first", [UNKNOWN, refusal("no-answer", 502)])
def test_an_unknown_creation_is_resolved_by_its_key(server: Server, first: Answer) -> None:
    server.answer(f"GET {LOOKUP}", 200, {"outcome": "committed"})
    asked = script(server, first, DONE)
    assert repos.create(server.url, "a/b", Recorder(as_json=True))["version"] == 1
    one, other = (each.headers["Idempotency-Key"] for each in asked)
    assert one == other


def test_a_refused_repeat_leaves_the_first_outcome_unknown(server: Server) -> None:
    script(server, refusal("no-answer", 502), refusal("quorum-not-reached"))
    with refused(Exit.UNKNOWN, "outcome unknown"):
        repos.create(server.url, "a/b", Recorder())


def test_a_push_that_a_proxy_answers_with_503_has_an_unknown_outcome(server: Server) -> None:
    script(server, (503, b"upstream connect error or disconnect/reset before headers", {}))
    with refused(Exit.UNKNOWN, "outcome unknown"):
        push(
            server.url,
            "a/b",
            {"refs/heads/main": "1" * 40},
            None,
            Recorder(),
            options=PushOptions({}),
        )


def test_a_push_to_a_busy_node_is_repeated(server: Server) -> None:
    report = pkt(b"\x01" + pkt(b"unpack ok") + pkt(b"ok refs/heads/main") + FLUSH_PKT) + FLUSH_PKT
    asked = script(server, refusal("busy"), (200, report, {}))
    push(
        server.url, "a/b", {"refs/heads/main": "1" * 40}, None, Recorder(), options=PushOptions({})
    )
    assert asked[0].body == asked[1].body


@pytest.mark.parametrize("is_alive", [True, False])
def test_a_request_outlasts_its_timeout_only_while_the_node_is_alive(
    server: Server, monkeypatch: pytest.MonkeyPatch, is_alive: bool
) -> None:
    monkeypatch.setattr(rest, "TIMEOUT_S", 0.05)
    probes = []
    released = threading.Event()

    def probe(*_: object) -> bool:
        probes.append(is_alive)
        if len(probes) == 3:
            released.set()
        return is_alive

    monkeypatch.setattr(rest, "_is_alive", probe)
    server.otherwise = lambda _: DONE if released.wait(30) else UNKNOWN
    if is_alive:
        assert request(server.url, "GET", "/slow", timeout_s=0.05).status == 200
    else:
        with pytest.raises(NodeSilent, match="timed out"):
            request(server.url, "GET", "/slow", timeout_s=0.05)
        released.set()
        assert probes == [False]


def test_a_command_waits_longer_than_a_node() -> None:
    assert 4 * Timing().limit_s <= patient_response.WAIT_S_MAX

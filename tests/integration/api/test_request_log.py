"""Requests are counted by the outcome reported to the client, regardless of the HTTP status
(W1)."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from api import request_log
from api.app import create_app
from api.git.pkt import FLUSH_PKT, pkt
from api.git.smart_http import SmartHttp
from api.request_log import RequestLog
from api.server.connection import Connections
from api.server.limits import Limits
from api.server.server import listen, serve
from node.common import logs
from node.common.ports.errors import (
    Busy,
    DiskRefused,
    FetchFailed,
    FetchRefused,
    PackRefused,
    ReadUnavailable,
    TooSlow,
    VersionNotReached,
)
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Position, TxnId, digest_of
from node.storage.git.read.upload_pack import SETTINGS
from tests.support.asgi import Answer, ask
from tests.support.in_process.front_end import Client
from tests.support.in_process.git_node import GitNode, git, git_node
from tests.support.values.git import history, pack_of
from tests.support.wire import CAPABILITIES, PUSH_TYPE, push_body

GIT = ("User-Agent", "git/2.39.5")
TXN = TxnId("20261226-0123456789abcdef0123")
PUSH = push_body([(ZERO_OID, "1" * 40, "refs/heads/main")], EMPTY_PACK, CAPABILITIES)
FETCH = pkt(b"want " + b"1" * 40 + b" side-band-64k\n") + FLUSH_PKT + pkt(b"done\n")


@dataclass
class Front:
    node: GitNode
    app: Any
    request_log: RequestLog

    @property
    def told(self) -> list[tuple[str, str]]:
        return sorted(self.request_log.counts.elements())

    async def push(self, body: bytes = PUSH, **options: Any) -> Answer:
        return await ask(
            self.app,
            "POST",
            "/alice/project.git/git-receive-pack",
            body,
            (GIT, ("Content-Type", PUSH_TYPE)),
            **options,
        )

    async def fetch(self, body: bytes = FETCH) -> Answer:
        kind = ("Content-Type", "application/x-git-upload-pack-request")
        return await ask(self.app, "POST", "/alice/project.git/git-upload-pack", body, (GIT, kind))

    def ends(self, method: str, outcome: Outcome, after_s: float = 0.0) -> None:
        async def write(*given: Any, **named: Any) -> Outcome:
            await asyncio.sleep(after_s)
            return outcome

        setattr(self.node.pushes if method == "push" else self.node.names, method, write)


def in_front_of(node: GitNode) -> Front:
    made = RequestLog()
    return Front(
        node,
        create_app(node, node.config, smart_http=SmartHttp(node, node.config), request_log=made),
        made,
    )


@pytest.fixture
async def front(tmp_path: Path) -> AsyncIterator[Front]:
    async with git_node(tmp_path) as node:
        await node.make("alice/project")
        yield in_front_of(node)


def outcome(kind: OutcomeKind) -> Outcome:
    return Outcome(
        kind,
        TXN,
        2,
        3,
        position=Position(2, digest_of("")) if kind is OutcomeKind.COMMITTED else None,
        reason="why",
    )


KINDS = [
    (OutcomeKind.COMMITTED, "ok"),
    (OutcomeKind.REJECTED, "refused"),
    (OutcomeKind.ABORTED, "failed"),
    (OutcomeKind.UNKNOWN, "unknown"),
]


@pytest.mark.parametrize(("kind", "told"), KINDS)
async def test_a_write_is_counted_by_its_outcome_and_logged_with_its_id(
    front: Front, kind: OutcomeKind, told: str
) -> None:
    front.ends("push", outcome(kind))
    front.ends("delete", outcome(kind))
    with capture_logs() as lines:
        assert (await front.push()).status == 200
        await ask(front.app, "DELETE", "/repos/alice/project")
    assert front.told == [("push", told), ("rest", told)]
    levels = {"ok": [], "refused": ["info"] * 2}.get(told, ["warning"] * 2)
    assert [line["log_level"] for line in lines] == levels
    assert all(line["repository"] == "alice/project" and line["request_id"] for line in lines)
    assert all(line["transaction"] == TXN for line in lines if line["log_level"] == "warning")


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (Busy("full"), "failed"),
        (DiskRefused("disk full"), "failed"),
        (PackRefused("bad"), "refused"),
    ],
)
async def test_an_early_push_error_is_counted_according_to_its_type(
    front: Front, error: Exception, told: str
) -> None:
    front.node.fails["push"] = error
    assert (await front.push()).status == 200
    assert front.told == [("push", told)]


async def test_a_push_counts_as_failed_if_the_pre_receive_hook_cannot_run(tmp_path: Path) -> None:
    """Otherwise a broken hook would refuse every push, and no alert would fire."""
    async with git_node(tmp_path, pre_receive=tmp_path / "removed") as node:
        await node.make("alice/project")
        front = in_front_of(node)
        things = history(1)
        answer = await front.push(
            push_body(
                [(ZERO_OID, things[-1].oid, "refs/heads/main")], pack_of(*things), CAPABILITIES
            )
        )
        assert b"ng refs/heads/main this node cannot run its pre-receive hook" in answer.body
        assert front.told == [("push", "failed")]


async def test_a_push_whose_client_disconnects_is_counted_as_abandoned(front: Front) -> None:
    await front.push(PUSH[:-5], then="hang up")
    assert front.told == [("push", "left")]


@pytest.mark.parametrize(
    ("error", "told"),
    [(ReadUnavailable("no majority"), "failed"), (VersionNotReached("no such"), "refused")],
)
async def test_a_git_error_with_status_200_does_not_count_as_success(
    front: Front, error: Exception, told: str
) -> None:
    front.node.fails["read"] = error
    answer = await front.fetch()
    assert answer.status == 200
    assert answer.body[4:8] == b"ERR "
    assert front.told == [("clone", told)]


async def test_a_fetch_of_a_missing_object_counts_as_refused(front: Front) -> None:
    assert b"not our ref" in (await front.fetch()).body
    assert front.told == [("clone", "refused")]


async def wish(front: Front, folder: Path, line: bytes) -> bytes:
    """Returns a fetch request for an existing commit, with ``line`` added."""
    git("init", "--quiet", str(folder))
    git(
        "-c",
        "user.name=a",
        "-c",
        "user.email=a@b",
        "commit",
        "--quiet",
        "--allow-empty",
        "-m",
        "one",
        cwd=folder,
    )
    await front.node.mirror(folder, "alice/project")
    want = b"want %b side-band-64k filter\n" % git("rev-parse", "HEAD", cwd=folder).strip()
    return pkt(want) + pkt(line) + FLUSH_PKT + pkt(b"done\n")


@pytest.mark.parametrize(
    "line",
    [b"deepen-since 4000000000", b"deepen-not nope", b"filter nope", b"filter sparse:oid=@{u}"],
)
async def test_a_fetch_that_git_rejects_counts_as_refused(
    front: Front, tmp_path: Path, line: bytes
) -> None:
    """Stock git sends such requests, for example for ``clone --shallow-since`` of an inactive
    repository."""
    await front.fetch(await wish(front, tmp_path / "work", line))
    assert front.told == [("clone", "refused")]


@pytest.mark.parametrize("end", ["exit 1", "kill -9 $PPID"])
async def test_a_fetch_counts_as_failed_if_git_dies(
    front: Front, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    """The fetch counts as failed even if git reports the error to the client in a well-formed
    response."""
    body = await wish(front, tmp_path / "work", b"filter blob:none")
    monkeypatch.setitem(SETTINGS, "uploadpack.packObjectsHook", f"cat >/dev/null; {end};")
    await front.fetch(body)
    assert front.told == [("clone", "failed")]


async def test_a_fetch_that_times_out_in_the_queue_counts_as_failed(front: Front) -> None:
    front.node.queue = (3,)
    front.node.fails["upload_pack"] = Busy("no turn")
    assert (await front.fetch()).status == 200
    assert front.told == [("clone", "failed")]


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (FetchFailed("git died"), "failed"),
        (FetchRefused("not our ref"), "refused"),
        (TooSlow("slow"), "left"),
    ],
)
async def test_an_interrupted_clone_does_not_count_as_success(
    front: Front, error: Exception, told: str
) -> None:
    async def upload_pack(*given: Any, **named: Any) -> AsyncGenerator[bytes]:
        yield b"0008NAK\n"
        raise error

    front.node.fetches.upload_pack = upload_pack
    answer = await front.fetch()
    assert answer.status == 200
    assert answer.complete is False
    assert front.told == [("clone", told)]


async def test_an_internal_error_counts_as_a_failure(front: Front) -> None:
    front.node.fails["read"] = ZeroDivisionError()
    assert (await front.fetch()).status == 500
    assert front.told == [("clone", "failed")]


async def test_the_initial_401_response_to_git_is_not_counted(tmp_path: Path) -> None:
    async with git_node(tmp_path, access="tokens") as node:
        front = in_front_of(node)
        path = "/alice/project.git/info/refs?service=git-receive-pack"
        assert (await ask(front.app, "GET", path)).status == 401
        assert front.told == []
        with capture_logs() as lines:
            await ask(front.app, "GET", path, headers={"Authorization": "Bearer gqt_wrong"})
        assert front.told == [("refs", "refused")]
        assert "gqt_wrong" not in str(lines)


async def test_push_latency_is_measured_from_the_end_of_the_pack(
    front: Front, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [100.0]
    for module in ("api.server.middleware", "api.git.receive_pack"):
        monkeypatch.setattr(f"{module}.monotonic", lambda: now[0])

    async def push(request: Any, by: Any) -> Outcome:
        async for _ in request.pack:
            now[0] += 60  # time spent on the client's network
        request.say("the answer begins")
        await asyncio.sleep(0.01)
        now[0] += 0.25
        return outcome(OutcomeKind.COMMITTED)

    front.node.pushes.push = push
    await front.push()
    assert front.request_log.seconds["push"].sum_s == 0.25


async def test_a_slow_response_is_logged_as_a_warning(
    front: Front, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_log, "SLOW_S", 0.01)
    front.ends("push", outcome(OutcomeKind.COMMITTED), after_s=0.02)
    with capture_logs() as lines:
        await front.push()
    assert [(line["log_level"], line["told"]) for line in lines] == [("warning", "ok")]


async def test_refusals_are_rate_limited_in_the_log_without_hiding_failures(front: Front) -> None:
    """A client that retries in a loop must not fill the disk (W4)."""
    front.ends("push", outcome(OutcomeKind.ABORTED))
    with capture_logs() as lines:
        began_at = asyncio.get_running_loop().time()
        for _ in range(500):
            await ask(front.app, "GET", "/a/b.git/nothing")
        await front.push()
        seconds = asyncio.get_running_loop().time() - began_at
        await asyncio.sleep(1.05)
    refusals = sum(line.get("told") == "refused" for line in lines)
    assert refusals <= logs.LINES_PER_S * (seconds + 1)
    assert refusals + sum(line.get("count", 0) for line in lines) == 500
    assert sum(line.get("told") == "failed" for line in lines) == 1


async def test_requests_rejected_by_the_http_server_are_counted(front: Front) -> None:
    listener = listen("127.0.0.1", 0)
    stop = asyncio.Event()
    started = asyncio.Event()
    connections = Connections(Limits(connections_max=1, crowded_patience_s=30), front.request_log)
    serving = asyncio.create_task(
        serve(
            front.app,
            front.node.config,
            connections=connections,
            sockets=[listener],
            stop=stop,
            on_started=started.set,
        )
    )
    await started.wait()
    first, second = [
        Client(*await asyncio.open_connection(*listener.getsockname())) for _ in range(2)
    ]
    assert (await second.until_closed())[0] == 503
    assert connections.load == (1, 0, 1, 1)
    assert connections.by_side("/replicate/") == {"clients": 1}
    await first.send(b"garbage\r\n\r\n")
    assert (await first.until_closed())[0] == 400
    stop.set()
    await serving
    assert front.told == [("unread", "failed"), ("unread", "refused")]

"""Tests smart HTTP without a socket: status codes, headers, push outcomes, and the cost of handling
invalid input."""

import asyncio
import gzip
import json
import random
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from api.git import advertise, budget, side_band
from api.git.pkt import packets, pkt
from api.git.smart_http import SmartHttp
from node.common.ports.errors import (
    Busy,
    DiskRefused,
    PackRefused,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
)
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Position, RefName, TxnId, digest_of
from node.protocol.model.names import RepositoryName
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.write.command import PushRequest
from tests.support.asgi import Answer, ask
from tests.support.in_process.git_node import GitNode, git, git_node
from tests.support.in_process.runtime import A, chunks_of, stream
from tests.support.wire import CAPABILITIES, PUSH_TYPE, bands_of, push_body

REPOSITORY = "/alice/project.git"
UPLOAD = f"{REPOSITORY}/git-upload-pack"
RECEIVE = f"{REPOSITORY}/git-receive-pack"
UPLOAD_TYPE = ("Content-Type", "application/x-git-upload-pack-request")
RECEIVE_TYPE = ("Content-Type", PUSH_TYPE)
V2 = ("Git-Protocol", "version=2")
GONE = (ZERO_OID, "1" * 40, "refs/heads/gone")
"""A ref update that points to a missing object."""
BEGUN = 2
"""The number of setup transactions: one creates the repository, and one fills it."""


@pytest.fixture
async def service(tmp_path: Path) -> AsyncIterator[GitNode]:
    settings = {"body_timeout_s": 0.3, "pack_bytes_max": 10_000, "fetch_request_bytes_max": 8192}
    async with git_node(tmp_path, **settings) as node:
        await node.make("alice/project")
        client = tmp_path / "client"
        git("init", "--quiet", "--bare", str(client))
        tree = git("mktree", cwd=client).decode().strip()
        who = {
            f"GIT_{role}_{what}": "a"
            for role in ("AUTHOR", "COMMITTER")
            for what in ("NAME", "EMAIL")
        }
        oid = git("commit-tree", "-m", "one", tree, cwd=client, env=who).decode().strip()
        for ref in ("heads/main", "heads/a.b-c", "heads/ü", "tags/light"):
            git("update-ref", f"refs/{ref}", oid, cwd=client)
        git("tag", "-a", "v1", "-m", "v1", "main", cwd=client, env=who)
        await node.mirror(client, "alice/project")
        yield node


@pytest.fixture
def app(service: GitNode) -> SmartHttp:
    return SmartHttp(service, service.config)


def main_of(service: GitNode) -> str:
    return git("rev-parse", "main", cwd=service.bare("alice/project")).decode().strip()


def push_of(
    service: GitNode, *refs: str, capabilities: str = CAPABILITIES, pack: bytes = EMPTY_PACK
) -> bytes:
    return push_body([(ZERO_OID, main_of(service), ref) for ref in refs], pack, capabilities)


def delay(service: GitNode, wait: Callable[[Callable[[str], None]], Awaitable[None]]) -> None:
    """Makes each push receive its whole pack, and then await ``wait`` before it continues."""

    async def push(request: PushRequest, by: Credential) -> Outcome:
        whole = await chunks_of(request.pack)
        await wait(request.progress)
        outcome = await service.cluster[A].service.pushes.push(
            replace(request, pack=stream(whole)), by
        )
        await service.place(str(request.name))
        return outcome

    service.pushes.push = push  # type: ignore[attr-defined]


async def push(
    app: SmartHttp, body: bytes | list[bytes], *headers: tuple[str, str], **options: Any
) -> Answer:
    return await ask(app, "POST", RECEIVE, body, (RECEIVE_TYPE, *headers), **options)


def bands(answer: Answer) -> dict[int, bytes]:
    return bands_of(answer.body)


# ---------------------------------------------------------------- advertisements


def agentless(advertisement: bytes) -> list[object]:
    """Returns the advertisement's packets, minus the agent string and ``object-info``.
    The node lacks ``object-info``."""
    lines = [
        line if isinstance(line, bytes) else str(line).encode() for line in packets(advertisement)
    ]
    return [
        b" ".join(w for w in line.split(b" ") if not w.startswith(b"agent="))
        for line in lines
        if line != b"object-info"
    ]


@pytest.mark.parametrize("protocol", ["", "version=1", "version=2"])
@pytest.mark.parametrize("repository", ["project", "empty"])
async def test_the_fetch_advertisement_matches_stock_git(
    app: SmartHttp, service: GitNode, protocol: str, repository: str
) -> None:
    await service.make("alice/empty")
    answer = await ask(
        app,
        "GET",
        f"/alice/{repository}.git/info/refs?service=git-upload-pack",
        headers=[("Git-Protocol", protocol)],
    )
    env = {"GIT_PROTOCOL": "" if protocol == "version=1" else protocol}
    path = str(service.bare(f"alice/{repository}"))
    # The node uses this setting for its own git processes.
    real = git(
        "-c",
        "uploadpack.allowSidebandAll=true",
        "upload-pack",
        "--http-backend-info-refs",
        path,
        env=env,
    )
    # Newer git sends capabilities even without refs; clients accept both forms.
    if b" capabilities^{}" in real:
        real = b"0000"
    assert answer.body.startswith(b"001e# service=git-upload-pack\n0000")
    advertised = answer.body.removeprefix(b"001e# service=git-upload-pack\n0000")
    assert agentless(advertised) == agentless(real)
    assert answer.headers["content-type"] == "application/x-git-upload-pack-advertisement"


@pytest.mark.parametrize("repository", ["project", "empty"])
async def test_the_push_advertisement_matches_stock_git(
    app: SmartHttp, service: GitNode, repository: str
) -> None:
    await service.make("alice/empty")
    path = service.bare(f"alice/{repository}")
    answer = await ask(app, "GET", f"/alice/{repository}.git/info/refs?service=git-receive-pack")
    real = git(
        "-c",
        "receive.advertisePushOptions=true",
        "receive-pack",
        "--http-backend-info-refs",
        str(path),
    )
    advertised = answer.body.removeprefix(b"001f# service=git-receive-pack\n0000")
    assert agentless(advertised) == agentless(real)
    assert answer.headers["content-type"] == "application/x-git-receive-pack-advertisement"


LS_REFS_ARGUMENTS: list[list[str]] = [
    [],
    ["peel"],
    ["symrefs"],
    ["peel", "symrefs", "unborn"],
    ["ref-prefix refs/tags/", "peel"],
    ["ref-prefix HEAD", "symrefs"],
]


async def test_the_ls_refs_response_matches_stock_git(app: SmartHttp, service: GitNode) -> None:
    await service.make("alice/empty", head="refs/heads/trunk")
    for arguments in LS_REFS_ARGUMENTS:
        body = (
            pkt(b"command=ls-refs\n")
            + b"0001"
            + b"".join(pkt(each.encode() + b"\n") for each in arguments)
            + b"0000"
        )
        for name in ("alice/project", "alice/empty"):
            answer = await ask(app, "POST", f"/{name}.git/git-upload-pack", body, [UPLOAD_TYPE, V2])
            stock = git(
                "upload-pack",
                "--stateless-rpc",
                str(service.bare(name)),
                env={"GIT_PROTOCOL": "version=2"},
                stdin=body,
            )
            assert answer.body == stock, (name, arguments)
    assert "upload_pack" not in service.calls, "answered in process"


async def test_answers_are_never_cached_and_carry_the_version(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-upload-pack")
    assert answer.headers["cache-control"] == "no-cache, max-age=0, must-revalidate"
    assert answer.headers["expires"] == "Fri, 01 Jan 1980 00:00:00 GMT"
    assert answer.headers["pragma"] == "no-cache"
    assert answer.headers["x-gitquorum-version"] == "2"
    assert int(answer.headers["content-length"]) == len(answer.body)
    assert answer.headers["x-gitquorum-digest"] == (await service.position("alice/project")).digest
    assert answer.headers["x-gitquorum-consistency"] == "linearizable"


async def test_a_local_read_is_marked_as_local(app: SmartHttp) -> None:
    local = [("X-Gitquorum-Consistency", "local")]
    answer = await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-upload-pack", headers=local)
    assert answer.headers["x-gitquorum-consistency"] == "local"


async def test_every_response_reports_the_version_digest_and_consistency_level(
    app: SmartHttp, service: GitNode
) -> None:
    """Protocol v2 capabilities need no majority, so they are marked as local.
    The response to a push has the new version."""
    before = await service.position("alice/project")
    ls_refs = b"".join(map(pkt, (b"command=ls-refs\n", b"object-format=sha1"))) + b"0000"
    fetch = pkt(f"want {main_of(service)} side-band-64k".encode()) + b"0000" + pkt(b"done\n")
    answers = [
        ("linearizable", await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-receive-pack")),
        (
            "local",
            await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-upload-pack", headers=[V2]),
        ),
        ("linearizable", await ask(app, "POST", UPLOAD, ls_refs, [UPLOAD_TYPE, V2])),
        ("linearizable", await ask(app, "POST", UPLOAD, fetch, [UPLOAD_TYPE])),
        (None, await push(app, push_of(service, "refs/heads/x"))),
    ]
    after = await service.position("alice/project")
    assert after.version == before.version + 1
    for consistency, answer in answers:
        assert answer.status == 200, answer
        shown = before if consistency else after
        assert answer.headers["x-gitquorum-version"] == str(shown.version)
        assert answer.headers["x-gitquorum-digest"] == shown.digest
        assert answer.headers.get("x-gitquorum-consistency") == consistency


async def test_a_refused_read_shows_the_nodes_current_version(
    app: SmartHttp, service: GitNode
) -> None:
    position = Position(41, digest_of("41"))
    for error, status in (
        (ReadUnavailable("no majority", position), 503),
        (RepositoryAbsent("gone", position), 404),
    ):
        service.fails["read"] = error
        answer = await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-upload-pack")
        assert answer.status == status
        assert answer.headers["x-gitquorum-version"] == "41"


# ---------------------------------------------------------------- refusals


INVALID_REQUESTS: list[tuple[str, str, list[tuple[str, str]], int]] = [
    ("GET", f"{REPOSITORY}/info/refs", [], 403),
    ("GET", f"{REPOSITORY}/HEAD", [], 403),
    ("GET", f"{REPOSITORY}/objects/info/packs", [], 403),
    ("GET", f"{REPOSITORY}/../../etc/passwd", [], 403),
    ("GET", f"{REPOSITORY}/info/refs?service=git-foo", [], 403),
    ("GET", f"{REPOSITORY}/info/refs?service=git-upload-pack&service=git-receive-pack", [], 403),
    ("GET", f"{REPOSITORY}/info/refs?" + "&".join(f"a{n}" for n in range(99)), [], 403),
    ("POST", f"{REPOSITORY}/info/refs?service=git-upload-pack", [], 405),
    ("GET", UPLOAD, [], 405),
    ("PUT", RECEIVE, [RECEIVE_TYPE], 405),
    ("POST", UPLOAD, [RECEIVE_TYPE], 415),
    ("POST", RECEIVE, [], 415),
    ("GET", "/alice/absent.git/info/refs?service=git-upload-pack", [], 404),
    ("POST", "/alice/absent.git/git-receive-pack", [RECEIVE_TYPE], 404),
    ("GET", "/Alice/Absent.git/info/refs?service=git-receive-pack", [], 404),
    ("GET", "/-bad/project.git/info/refs?service=git-upload-pack", [], 422),
    ("GET", "/alice/a..b.git/info/refs?service=git-upload-pack", [], 422),
    ("GET", "/alice/a.git.git/info/refs?service=git-upload-pack", [], 422),
    ("GET", f"/alice/{'x' * 101}.git/info/refs?service=git-upload-pack", [], 422),
    ("GET", "/alice/ü.git/info/refs?service=git-upload-pack", [], 422),
    ("GET", "/nothing", [], 404),
    (
        "GET",
        f"{REPOSITORY}/info/refs?service=git-upload-pack",
        [("X-Gitquorum-Consistency", "strong")],
        400,
    ),
]


async def test_an_invalid_request_is_refused_with_a_problem_document(
    app: SmartHttp, service: GitNode
) -> None:
    for method, target, headers, status in INVALID_REQUESTS:
        answer = await ask(app, method, target, headers=headers)
        case = f"{method} {target}"
        assert answer.complete, case
        assert answer.status == status, case
        assert answer.headers["content-type"] == "application/problem+json", case
        problem = json.loads(answer.body)
        assert problem["status"] == status, case
        assert problem["detail"], case
        assert set(service.calls) <= {"check", "expect_push", "read"}, case


@pytest.mark.parametrize("lonely", [False, True], ids=["others are slow", "no majority"])
async def test_a_node_waits_for_its_peers_before_it_answers_a_push_with_404(
    app: SmartHttp, service: GitNode, monkeypatch: pytest.MonkeyPatch, lonely: bool
) -> None:
    """The repository was just created on another node, so this node's own state would wrongly
    report it as missing."""

    async def read(
        name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = ""
    ) -> Register:
        if consistency is Consistency.LOCAL:
            raise RepositoryAbsent(f"repository {name} does not exist")
        if lonely:
            raise ReadUnavailable("an up-to-date read needs 2 of 3 voters")
        await asyncio.sleep(0.1)
        return await GitNode.read(service, name, consistency, at_least)

    monkeypatch.setattr(service.reads, "read", read)
    answer = await ask(app, "GET", f"{REPOSITORY}/info/refs?service=git-receive-pack")
    assert answer.status == (503 if lonely else 200)


async def test_a_pusher_gets_unconfirmed_refs_only_if_it_asks_for_them(app, service, monkeypatch):
    monkeypatch.setattr(app, "_config", app._config.model_copy(update={"consistency": "local"}))
    path = f"{REPOSITORY}/info/refs?service=git-receive-pack"
    answer = await ask(app, "GET", path)
    assert answer.headers["x-gitquorum-consistency"] == "linearizable"
    answer = await ask(app, "GET", path, headers=[("X-Gitquorum-Consistency", "local")])
    assert answer.headers["x-gitquorum-consistency"] == "local"


@pytest.mark.parametrize(
    ("error", "status", "retry"),
    [
        (ReadUnavailable("no majority answered in 2 s"), 503, "1"),
        (Busy("16 fetches are running"), 503, "1"),
        (StorageError("the journal refuses writes"), 503, "10"),
    ],
)
async def test_a_retryable_error_has_a_retry_after_header(
    app: SmartHttp, service: GitNode, error: Exception, status: int, retry: str
) -> None:
    service.fails["read"] = error
    answer = await ask(
        app,
        "GET",
        f"{REPOSITORY}/info/refs?service=git-upload-pack",
        headers=[("User-Agent", "git/2.39.5")],
    )
    assert answer.status == status
    assert answer.headers["retry-after"] == retry
    assert answer.headers["content-type"].startswith("text/plain"), "git prints it"
    assert answer.body.decode() == f"{error}\n"


async def test_a_busy_upload_pack_returns_503_if_no_data_was_sent_yet(
    app: SmartHttp, service: GitNode
) -> None:
    service.fails["upload_pack"] = Busy("16 fetches are running")
    body = pkt(b"want " + main_of(service).encode() + b" ofs-delta\n") + b"0000" + pkt(b"done\n")
    assert (await ask(app, "POST", UPLOAD, body, [UPLOAD_TYPE])).status == 503


BAD_BODIES: list[tuple[str, tuple[str, str], bytes, list[tuple[str, str]], int]] = [
    (UPLOAD, UPLOAD_TYPE, b"garbage", [], 400),
    (UPLOAD, UPLOAD_TYPE, b"", [], 400),
    (UPLOAD, UPLOAD_TYPE, b"0000garbage!"[4:], [V2], 400),
    (UPLOAD, UPLOAD_TYPE, pkt(b"x" * 9000), [], 413),
    (UPLOAD, UPLOAD_TYPE, b"not gzip", [("Content-Encoding", "gzip")], 400),
    (UPLOAD, UPLOAD_TYPE, gzip.compress(bytes(9000), mtime=0), [("Content-Encoding", "gzip")], 413),
    (UPLOAD, UPLOAD_TYPE, b"x", [("Content-Encoding", "br")], 400),
    (RECEIVE, RECEIVE_TYPE, b"garbage", [], 400),
    (RECEIVE, RECEIVE_TYPE, b"", [], 400),
    (RECEIVE, RECEIVE_TYPE, pkt(b"garbage"), [], 400),
    (RECEIVE, RECEIVE_TYPE, b"0032" + b"a" * 10, [], 400),
    (RECEIVE, RECEIVE_TYPE, b"0000", [("Content-Length", "5000000000")], 413),
]


async def test_malformed_and_oversized_bodies_are_refused_before_anything_is_started(
    app: SmartHttp, service: GitNode
) -> None:
    for target, content_type, body, headers, status in BAD_BODIES:
        answer = await ask(app, "POST", target, body, [content_type, *headers])
        case = (target, body[:40], headers)
        assert answer.status == status, case
        assert answer.complete is True, case
        assert set(service.calls) <= {"check", "read"}, case


async def test_a_client_that_stalls_gets_408_and_is_disconnected(app: SmartHttp) -> None:
    answer = await push(app, b"0032", then="stall")
    assert answer.status == 408
    assert answer.headers["connection"] == "close"


async def test_a_client_that_hangs_up_gets_no_response_and_leaves_no_files(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(app, [push_of(service, "refs/heads/x")[:-10]], then="hang up")
    assert answer.events == []
    assert service.transactions == BEGUN
    assert service.quarantines() == []


async def test_a_stall_in_the_middle_of_a_pack_returns_408(
    app: SmartHttp, service: GitNode
) -> None:
    assert (await push(app, [push_of(service, "refs/heads/x")[:-10]], then="stall")).status == 408
    assert service.transactions == BEGUN
    assert service.quarantines() == []


async def test_a_pack_above_the_size_limit_returns_413(app: SmartHttp, service: GitNode) -> None:
    noise = random.Random(1).randbytes(5_000_000)
    pack = (
        b"PACK"
        + bytes([0, 0, 0, 2, 0, 0, 0, 1])
        + bytes([0xB0, 0xB4, 0x89, 0x13])
        + zlib.compress(noise, 0)
    )
    pieces = [
        push_of(service, "refs/heads/x", pack=b""),
        *(pack[at : at + 50_000] for at in range(0, len(pack), 50_000)),
    ]
    answer = await push(app, pieces)
    assert answer.status == 413
    assert service.transactions == BEGUN
    assert service.quarantines() == []


async def test_two_hundred_garbage_pushes_are_all_refused_cheaply(
    app: SmartHttp, service: GitNode
) -> None:
    chance = random.Random(7)
    bodies = [chance.randbytes(chance.randint(0, 2000)) for _ in range(100)]
    whole = push_of(service, "refs/heads/x", capabilities="report-status push-options", pack=b"")
    for _ in range(100):
        damaged = bytearray(whole)
        damaged[chance.randrange(80)] ^= 0x80
        bodies.append(bytes(damaged))
    answers = await asyncio.gather(*(push(app, body) for body in bodies))
    assert {answer.status for answer in answers} <= {400, 413}
    assert set(service.calls) == {"read"}, "the node is not asked to push anything"
    assert app.budget.held == 0


@pytest.mark.parametrize("length", [1, 1000])
async def test_an_advertisement_is_sent_in_small_chunks_even_with_long_ref_names(
    service: GitNode, length: int
) -> None:
    tags = {
        RefName(f"refs/tags/{'x' * length}{number}"): Ref(ZERO_OID, ZERO_OID)
        for number in range(3000)
    }
    register = replace(
        await service.reads.read(RepositoryName.parse("alice/project"), Consistency.LOCAL),
        refs=tags,
    )
    pieces = list(advertise.upload_pack_v0(register))
    assert sum(piece.count(b" refs/tags/") for piece in pieces) == 2 * len(tags)
    assert max(map(len, pieces)) < 2.1 * advertise.PIECE_BYTES


async def test_buffered_requests_share_one_memory_limit(
    service: GitNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "SMALL_BYTES", 1000)
    monkeypatch.setattr(budget, "WAIT_S", 0.05)
    monkeypatch.setattr(budget, "BYTES_MAX", 0)
    app = SmartHttp(service, service.config.model_copy(update={"push_commands_bytes_max": 8192}))
    line = pkt(b"want " + b"a" * 40)
    slow = [
        asyncio.create_task(ask(app, "POST", UPLOAD, [line * 100], [UPLOAD_TYPE], then="stall"))
        for _ in range(6)
    ]
    answers = await asyncio.gather(*slow)
    assert sorted(answer.status for answer in answers) == [408] * budget.AT_ONCE_MIN + [503, 503]
    assert app.budget.held == 0


async def test_identical_large_fetches_are_admitted_even_if_clients_stall(
    service: GitNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Identical fetches must share memory.
    Otherwise, 70 concurrent clones of a repository with 20,000 tags cause 503s."""
    monkeypatch.setattr(budget, "SMALL_BYTES", 1000)
    monkeypatch.setattr(budget, "BYTES_MAX", 0)
    app = SmartHttp(service, service.config.model_copy(update={"push_commands_bytes_max": 8192}))
    body = pkt(b"want " + main_of(service).encode()) * 100 + b"0000" + pkt(b"done")
    all_served = asyncio.Barrier(20)

    async def sent(event: dict[str, Any]) -> None:
        if event["type"] == "http.response.start":
            assert event["status"] == 200
            await all_served.wait()

    crowd = (
        ask(app, "POST", UPLOAD, body, [UPLOAD_TYPE], sent=sent) for _ in range(all_served.parties)
    )
    assert all(b"PACK" in answer.body for answer in await asyncio.gather(*crowd))
    assert app.budget.held == 0


# ---------------------------------------------------------------- pushes


async def test_a_quick_push_gets_an_unstreamed_response(app: SmartHttp, service: GitNode) -> None:
    answer = await push(app, push_of(service, "refs/heads/x"))
    assert int(answer.headers["content-length"]) == len(answer.body)
    assert answer.headers["x-gitquorum-version"] == "3"
    assert "connection" not in answer.headers
    said = bands(answer)
    assert said[1] == pkt(b"unpack ok\n") + pkt(b"ok refs/heads/x\n") + b"0000"
    assert said[2].startswith(b"gitquorum: version 3 committed on 1/1 (quorum 1) tx tx-")


async def test_a_client_without_side_bands_gets_the_plain_report(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(app, push_of(service, "refs/heads/x", capabilities="report-status"))
    assert answer.body == pkt(b"unpack ok\n") + pkt(b"ok refs/heads/x\n") + b"0000"


async def test_no_report_is_sent_unless_the_client_requests_it(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(app, push_of(service, "refs/heads/x", capabilities="ofs-delta"))
    assert answer.status == 200
    assert answer.body == b""
    assert (await service.position("alice/project")).version == 3


async def test_a_request_with_only_a_flush_packet_gets_an_empty_response(
    app: SmartHttp, service: GitNode
) -> None:
    for target, content_type in ((UPLOAD, UPLOAD_TYPE), (RECEIVE, RECEIVE_TYPE)):
        answer = await ask(app, "POST", target, b"0000", [content_type])
        assert answer.status == 200
        assert answer.body == b""
    assert set(service.calls) == {"read"}


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (
            Outcome(
                OutcomeKind.ABORTED,
                TxnId("t9"),
                reason="quorum not reached (1/2): node-2 no answer, node-3 refused: disk full",
            ),
            b"quorum not reached (1/2): node-2 no answer, node-3 refused: disk full",
        ),
        (
            Outcome(OutcomeKind.UNKNOWN, TxnId("t9")),
            (
                b"outcome unknown, transaction t9; it is being settled, "
                b"see http://127.0.0.1:3001/transactions/t9"
            ),
        ),
        (
            Outcome(
                OutcomeKind.REJECTED,
                TxnId("t9"),
                rejections=((RefName("refs/heads/x"), "fetch first"),),
            ),
            b"fetch first",
        ),
    ],
)
async def test_the_push_report_shows_the_outcome_that_the_quorum_decided(
    app: SmartHttp, service: GitNode, outcome: Outcome, reason: bytes
) -> None:
    async def decided(*_: object, **__: object) -> Outcome:
        return outcome

    service.pushes.push = decided  # type: ignore[attr-defined]
    answer = await push(app, push_of(service, "refs/heads/x"))
    assert (
        bands(answer)[1]
        == pkt(b"unpack ok\n") + pkt(b"ng refs/heads/x " + reason + b"\n") + b"0000"
    )
    assert b"committed" not in bands(answer)[2]


async def test_a_refused_pack_is_reported_with_gits_message_for_every_ref(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(
        app,
        push_of(
            service,
            "refs/heads/x",
            "refs/heads/y",
            "refs/replace/z",
            pack=b"PACKgarbage" + bytes(30),
        ),
    )
    said = bands(answer)[1]
    assert b"unpack pack version" in said
    assert said.count(b"unpacker error") == 3
    assert service.transactions == BEGUN


@pytest.mark.parametrize(
    "error", [DiskRefused("the disk is nearly full"), PackRefused("object is corrupt")]
)
async def test_the_report_says_why_a_pack_was_refused(
    app: SmartHttp, service: GitNode, error: Exception
) -> None:
    service.fails["push"] = error
    answer = await push(app, push_of(service, "refs/heads/x"))
    assert f"unpack {error}\n".encode() in bands(answer)[1]
    assert b"ng refs/heads/x unpacker error\n" in bands(answer)[1]


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (Busy("16 packs are being received"), b"too busy, nothing was written"),
        (ReadUnavailable("alice/project is being repaired on this node"), b"unpacker error"),
        (StorageError("the journal refuses writes"), b"unpacker error"),
    ],
)
async def test_a_push_to_an_unavailable_node_returns_503_unless_the_client_is_git(
    app: SmartHttp, service: GitNode, error: Exception, reason: bytes
) -> None:
    service.fails["push"] = error
    assert (await push(app, push_of(service, "refs/heads/x"))).status == 503
    answer = await push(app, push_of(service, "refs/heads/x"), ("User-Agent", "git/2.39.5"))
    assert answer.status == 200, "git shows no other answer's words"
    said = bands(answer)[1]
    assert str(error).encode() in said
    assert b"ng refs/heads/x " + reason + b"\n" in said


async def test_only_the_ref_with_missing_objects_is_refused(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(app, push_body([(ZERO_OID, main_of(service), "refs/heads/x"), GONE]))
    said = bands(answer)[1]
    assert pkt(b"ok refs/heads/x\n") in said
    assert b"ng refs/heads/gone missing necessary objects\n" in said
    assert (
        git(
            "for-each-ref", "refs/heads/x", "refs/heads/gone", cwd=service.bare("alice/project")
        ).count(b"\n")
        == 1
    )


async def test_an_atomic_push_with_missing_objects_submits_nothing(
    app: SmartHttp, service: GitNode
) -> None:
    commands = [(ZERO_OID, main_of(service), "refs/heads/x"), GONE]
    said = bands(await push(app, push_body(commands, capabilities=f"{CAPABILITIES} atomic")))[1]
    assert b"ng refs/heads/x atomic push failure\n" in said
    assert b"ng refs/heads/gone missing necessary objects\n" in said
    assert service.transactions == BEGUN


async def test_a_duplicated_ref_is_refused_without_affecting_other_refs(
    app: SmartHttp, service: GitNode
) -> None:
    answer = await push(app, push_of(service, "refs/heads/x", "refs/heads/y", "refs/heads/x"))
    said = bands(answer)[1]
    assert said.count(b"ng refs/heads/x multiple updates for one ref are not allowed\n") == 2
    assert pkt(b"ok refs/heads/y\n") in said


@pytest.mark.parametrize("quiet", [False, True])
async def test_a_long_wait_sends_progress_or_else_keepalives(
    app: SmartHttp, service: GitNode, monkeypatch: pytest.MonkeyPatch, quiet: bool
) -> None:
    monkeypatch.setattr(side_band, "KEEPALIVE_S", 0.02)
    heard = asyncio.Event()

    async def watch(event: dict[str, Any]) -> None:
        if (
            side_band.KEEPALIVE_PKT if quiet else b"\x02gitquorum: the push waits for "
        ) in event.get("body", b""):
            heard.set()

    async def wait(progress: Callable[[str], None]) -> None:
        await asyncio.wait_for(heard.wait(), 30)
        progress("staged on node-2")

    delay(service, wait)
    answer = await push(
        app,
        push_of(service, "refs/heads/x", capabilities=CAPABILITIES + (" quiet" if quiet else "")),
        sent=watch,
    )
    said = bands(answer)
    assert b"gitquorum: version 3" in said[2]
    assert [b"staged on node-2\n" in said[2], b"waits for" in said[2]] == [not quiet] * 2
    assert b"ok refs/heads/x" in said[1]
    assert "content-length" not in answer.headers
    assert answer.complete


async def test_a_submitted_push_continues_after_its_client_disconnects(
    app: SmartHttp, service: GitNode
) -> None:
    ref = "refs/heads/x"
    pushed = asyncio.Event()
    place = service.place

    async def lost(event: dict[str, Any]) -> None:
        """The client never reads, and its connection is reset only after the push."""
        if event.get("more_body"):
            await pushed.wait()

    async def place_and_announce(name: str) -> None:
        await place(name)
        pushed.set()

    async def talk(progress: Callable[[str], None]) -> None:
        for n in range(5000):
            progress(f"{n} " + "x" * 900)
        await asyncio.sleep(0)

    delay(service, talk)
    service.place = place_and_announce
    await push(app, push_of(service, ref), sent=lost)
    assert git("rev-parse", ref, cwd=service.bare("alice/project")).decode().strip() == main_of(
        service
    )


# ---------------------------------------------------------------- fetches


async def test_upload_pack_is_stopped_when_its_client_hangs_up(
    app: SmartHttp, service: GitNode
) -> None:
    stuck = asyncio.Event()

    async def endless() -> Any:
        try:
            yield b"PACK"
            stuck.set()
            await asyncio.Event().wait()
        finally:
            service.fetches_closed += 1

    def upload_pack(*_: Any, client: str) -> Any:
        return endless()

    service.fetches.upload_pack = upload_pack  # type: ignore[method-assign]
    body = pkt(b"want " + main_of(service).encode() + b" ofs-delta\n") + b"0000" + pkt(b"done\n")

    async def receive() -> dict[str, Any]:
        if not sent:
            sent.append(True)
            return {"type": "http.request", "body": body, "more_body": False}
        await stuck.wait()
        return {"type": "http.disconnect"}

    async def send(event: Any) -> None:
        pass

    sent: list[bool] = []
    headers = [(b"content-type", UPLOAD_TYPE[1].encode()), (b"content-length", b"%d" % len(body))]
    scope = {
        "type": "http",
        "method": "POST",
        "path": UPLOAD,
        "query_string": b"",
        "headers": headers,
        "root_path": "",
    }
    await asyncio.wait_for(app(scope, receive, send), 60)
    assert service.fetches_closed == 1


async def test_a_response_is_left_incomplete_if_upload_pack_fails_midway(
    app: SmartHttp, service: GitNode
) -> None:
    async def broken() -> Any:
        yield b"PACK"
        raise StorageError("git upload-pack was killed")

    def upload_pack(*_: Any, client: str) -> Any:
        return broken()

    service.fetches.upload_pack = upload_pack  # type: ignore[method-assign]
    body = pkt(b"want " + main_of(service).encode() + b" ofs-delta\n") + b"0000" + pkt(b"done\n")
    answer = await ask(app, "POST", UPLOAD, body, [UPLOAD_TYPE])
    assert answer.body == b"PACK"
    assert answer.complete is False

"""Tests the application's error responses, request IDs, media types, request bodies and routing."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from api.app import create_app
from api.git.problems import GIT_KINDS
from api.problems import KINDS, Problem, problem
from api.replicate import POSTED_BYTES_MAX
from api.request_log import RequestLog
from api.rest.repositories.idempotency import Content, KeyMemory
from api.server.middleware import RequestMiddleware
from node.common.ports.transport import DirectAnswer
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RepoId
from tests import ROOT
from tests.support.asgi import ask
from tests.support.fakes.service import FakeService, make_config

ALL_KINDS = {**KINDS, **GIT_KINDS}


@pytest.fixture
def service() -> FakeService:
    return FakeService()


@pytest.fixture
def app(service: FakeService, tmp_path: Path) -> Any:
    return create_app(service, make_config(tmp_path))


# ---------------------------------------------------------------- problems and ids


@pytest.mark.parametrize(
    ("method", "target", "status"),
    [
        ("GET", "/nothing", 404),
        ("PUT", "/repos", 405),
        ("TRACE", "/health", 405),
        ("GET", "/repos/", 404),
        ("GET", "/docs", 404),
    ],
)
async def test_routing_errors_are_problem_documents(
    app: Any, method: str, target: str, status: int
) -> None:
    answer = await ask(app, method, target)
    assert answer.status == answer.json["status"] == status
    assert answer.headers["content-type"] == "application/problem+json"
    assert {"type", "title", "detail", "instance", "request_id"} <= set(answer.json)
    assert answer.json["instance"] == target
    assert ("allow" in answer.headers) == (status == 405)


@pytest.mark.parametrize(
    ("target", "allowed"),
    [("/repos", "GET, POST"), ("/repos/a/b", "DELETE, GET, PATCH"), ("/health", "GET")],
)
@pytest.mark.parametrize("method", ["PUT", "HEAD"])
async def test_a_405_response_lists_all_allowed_methods(
    app: Any, method: str, target: str, allowed: str
) -> None:
    assert (await ask(app, method, target)).headers["allow"] == allowed


async def test_a_valid_request_id_is_echoed_in_the_header_and_the_body(app: Any) -> None:
    answer = await ask(app, "GET", "/nothing", headers={"X-Request-Id": "Job_7.a-b"})
    assert answer.headers["x-request-id"] == answer.json["request_id"] == "Job_7.a-b"


@pytest.mark.parametrize("given", ["", "a b", "x" * 65, "a\tb", "é", 'a"b'])
async def test_an_invalid_request_id_is_replaced(app: Any, given: str) -> None:
    answer = await ask(app, "GET", "/livez", headers={"X-Request-Id": given})
    assert answer.status == 200
    assert len(answer.headers["x-request-id"]) == 16


async def test_duplicate_request_id_headers_are_replaced_by_a_single_id(app: Any) -> None:
    answer = await ask(app, "GET", "/livez", headers=[("X-Request-Id", "a"), ("X-Request-Id", "b")])
    assert answer.headers["x-request-id"] not in ("a", "b")


@pytest.mark.parametrize("accept", ["text/html", "application/json;q=0", "image/*, text/*;q=0.1"])
async def test_a_client_that_does_not_accept_json_gets_406(app: Any, accept: str) -> None:
    assert (await ask(app, "GET", "/livez", headers={"Accept": accept})).status == 406


@pytest.mark.parametrize(
    "accept", ["*/*", "application/json", "text/html, application/*;q=0.2", ""]
)
async def test_a_client_that_accepts_json_is_served(app: Any, accept: str) -> None:
    assert (await ask(app, "GET", "/livez", headers={"Accept": accept})).status == 200


async def test_every_problem_type_can_be_looked_up(app: Any) -> None:
    for kind in ALL_KINDS.values():
        answer = await ask(app, "GET", kind.type)
        assert answer.json == {
            "type": kind.type,
            "status": kind.status,
            "title": kind.title,
            "advice": kind.advice,
        }


@pytest.mark.parametrize("slug", sorted(ALL_KINDS))
def test_every_problem_type_is_explained_in_the_docs(slug: str) -> None:
    assert f"`{ALL_KINDS[slug].type}`" in (ROOT / "docs/reference/rest.md").read_text()


def test_a_problem_document_truncates_long_input() -> None:
    body = problem("bad-name", "x" * 100_000).body(path="/" + "y" * 100_000, request_id="r")
    assert len(body) < 1500


# ---------------------------------------------------------------- bodies

BAD_JSON: list[tuple[bytes, int]] = [
    (b"", 400),
    (b"{", 400),
    (b"\xff\xfe", 400),
    (b'{"repo_id": NaN}', 400),
    (b'{"repo_id": "a\xff/b"}', 400),
    (b'{"repo_id": "\\ud800/b"}', 400),
    (b'{"repo_id": "a/b"} {"repo_id": "a/c"}', 400),
    (b"null", 422),
    (b"[]", 422),
    (b'"a/b"', 422),
    (b"{}", 422),
    (b'{"repo_id": null}', 422),
    (b'{"repo_id": ["a/b"]}', 422),
    (b'{"repo_id": "a/b", "admin": true}', 422),
    (b'{"repo_id": "a/b", "repo_id": "c/d"}', 422),
    (b'{"repo_id": "a/b", "repo\\u005fid": "c/d"}', 422),
    (b'{"repo_id": 1e999}', 422),
    (b'{"repo_id": ' + b"9" * 60_000 + b"}", 422),
    (b'{"' + b"x" * 60_000 + b'": 1}', 422),
    (b"[" * 65_000, 422),
    (b'{"repo_id": ' + b"[" * 60_000, 422),
    (b'{"repo_id": "a/b", "head": ' + b'{"a":' * 10_000, 422),
    (b'{"x": ' + b"[" * 30_000 + b"]" * 30_000 + b"}", 422),
]


async def test_malformed_or_deeply_nested_json_is_4xx_and_has_no_effect(
    app: Any, service: FakeService
) -> None:
    for body, status in BAD_JSON:
        answer = await ask(
            app, "POST", "/repos", body=body, headers={"Content-Type": "application/json"}
        )
        assert answer.status == status, (body[:80], answer.body)
        assert len(answer.body) < 1500
        assert service.calls == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Content-Type": "text/plain"},
        {"Content-Type": "application/jsonx"},
        {"Content-Type": "application/json; charset=iso-8859-1"},
        {"Content-Type": "application/json", "Content-Encoding": "gzip"},
        {"Content-Type": "multipart/form-data; boundary=x"},
    ],
)
async def test_an_unsupported_media_type_is_415(
    app: Any, service: FakeService, headers: dict[str, str]
) -> None:
    answer = await ask(app, "POST", "/repos", body=b'{"repo_id": "a/b"}', headers=headers)
    assert answer.status == 415
    assert service.calls == []


async def test_json_with_a_charset_is_accepted(app: Any) -> None:
    headers = {"Content-Type": 'Application/JSON; charset="UTF-8"'}
    assert (
        await ask(app, "POST", "/repos", body=b'{"repo_id": "a/b"}', headers=headers)
    ).status == 201


async def test_a_body_with_an_oversized_content_length_gets_413_before_it_is_read(app: Any) -> None:
    headers = [("Content-Type", "application/json"), ("Content-Length", "99999999999999999999")]
    assert (await ask(app, "POST", "/repos", body=[b"{"], headers=headers)).status == 413


async def test_a_body_that_grows_too_large_is_413(app: Any) -> None:
    answer = await ask(
        app,
        "POST",
        "/repos",
        body=[b" " * 40_000] * 9,
        headers={"Content-Type": "application/json"},
    )
    assert answer.status == 413


async def test_a_stalled_body_gets_408(service: FakeService, tmp_path: Path) -> None:
    app = create_app(service, make_config(tmp_path, body_timeout_s=0.05))
    assert (
        await ask(app, "POST", "/repos", [], {"Content-Type": "application/json"}, then="stall")
    ).status == 408


async def test_a_request_has_no_effect_if_its_client_disconnects(
    app: Any, service: FakeService
) -> None:
    answer = await ask(
        app, "POST", "/repos", [], {"Content-Type": "application/json"}, then="hang up"
    )
    assert answer.events == []
    assert service.calls == []


def test_the_number_of_remembered_idempotency_keys_is_bounded() -> None:
    memory = KeyMemory(keys_max=3)
    for n in range(10):
        memory.check(f"k{n}", Content(ChangeKind.CREATE, RepoId(f"a/{n}")))
    # k0 was evicted, so it can be reused.
    memory.check("k0", Content(ChangeKind.CREATE, RepoId("a/other")))
    with pytest.raises(Problem):
        memory.check("k9", Content(ChangeKind.CREATE, RepoId("a/other")))


# --------------------------------------------------------------- smart HTTP and the direct endpoint


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "smart"),
    [
        ("/alice/project.git/info/refs?service=git-upload-pack", True),
        ("/alice/project.git/git-receive-pack", True),
        ("/repos/x.git/info/refs", True),
        ("/alice/project.git", False),
        ("/alice/project", False),
        ("/repos/alice/project.git", False),
        ("/a/b/c.git/x", False),
    ],
)
async def test_only_git_paths_are_dispatched_to_smart_http(
    service: FakeService, tmp_path: Path, target: str, smart: bool
) -> None:
    seen: list[str] = []

    async def smart_http(scope: Any, receive: Any, send: Any) -> None:
        seen.append(scope["state"]["request_id"])
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"git"})

    app = create_app(service, make_config(tmp_path), smart_http=smart_http)
    answer = await ask(
        app, "GET", target, headers={"Accept": "application/x-git-upload-pack-result"}
    )
    assert (len(seen) == 1) == smart
    if smart:
        assert answer.headers["x-request-id"] == seen[0]


async def test_a_failure_in_smart_http_is_a_500_without_a_traceback() -> None:
    async def smart_http(scope: Any, receive: Any, send: Any) -> None:
        raise ValueError("secret")

    answer = await ask(RequestMiddleware(smart_http, RequestLog()), "GET", "/a/b.git/info/refs")
    assert answer.status == 500
    assert answer.json["type"] == "/problems/internal-error"
    assert b"secret" not in answer.body


async def test_a_failure_after_the_response_has_started_propagates_to_the_server() -> None:
    async def smart_http(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        raise ValueError("half way")

    with pytest.raises(ValueError, match="half way"):
        await ask(RequestMiddleware(smart_http, RequestLog()), "GET", "/a/b.git/info/refs")


class FakeDirect:
    """A direct endpoint that echoes the request or streams a fixed body."""

    def __init__(self) -> None:
        self.closed = False

    async def serve(self, kind: str, body: bytes) -> DirectAnswer:
        if kind == "download":
            return DirectAnswer(200, self._stream(), "application/octet-stream")
        if kind == "ping":
            return DirectAnswer(503, b'{"status": 503}', "application/problem+json", 3)
        return DirectAnswer(403, kind.encode() + b":" + body[:10])

    async def _stream(self) -> AsyncIterator[bytes]:
        try:
            yield b"one"
            yield b"two"
        finally:
            self.closed = True


async def test_the_direct_endpoint_receives_envelopes_and_returns_replies(
    service: FakeService, tmp_path: Path
) -> None:
    direct = FakeDirect()
    app = create_app(service, make_config(tmp_path), direct=direct)
    answer = await ask(app, "POST", "/replicate/mail", body=b"envelope")
    assert answer.status == 403
    assert answer.body == b"mail:envelope"
    assert answer.headers["content-type"] == "application/json"
    assert "retry-after" not in answer.headers
    busy = await ask(app, "POST", "/replicate/ping", body=b"envelope")
    assert busy.status == 503
    assert busy.headers["retry-after"] == "3"
    stream = await ask(app, "POST", "/replicate/download", body=b"x")
    assert stream.body == b"onetwo"
    assert stream.headers["content-type"] == "application/octet-stream"
    assert direct.closed
    assert "content-length" not in stream.headers


async def test_an_oversized_envelope_is_413(service: FakeService, tmp_path: Path) -> None:
    app = create_app(service, make_config(tmp_path), direct=FakeDirect())
    answer = await ask(
        app, "POST", "/replicate/mail", body=[b"x" * (POSTED_BYTES_MAX // 2 + 1)] * 2
    )
    assert answer.status == 413


async def test_concurrent_envelopes_are_refused_before_memory_runs_out(
    service: FakeService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.replicate.READING_BYTES_MAX", 4)
    monkeypatch.setattr("api.replicate.SMALL_BYTES", 4)
    app = create_app(service, make_config(tmp_path), direct=FakeDirect())
    assert (await ask(app, "POST", "/replicate/mail", body=b"12345")).status == 503
    for _ in range(2):  # the memory budget is released after each request
        assert (await ask(app, "POST", "/replicate/mail", body=b"1234")).status == 403


async def test_the_direct_path_does_not_exist_without_a_direct_endpoint(app: Any) -> None:
    assert (await ask(app, "POST", "/replicate/mail", body=b"x")).status == 404

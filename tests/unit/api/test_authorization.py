"""Tests the authorizer on every route and git path, for every kind of caller."""

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from fastapi import FastAPI
from fastapi.routing import iter_route_contexts
from structlog.testing import capture_logs

from api import rate_limiter
from api.app import create_app
from api.authorization import GIT
from api.git.pkt import FLUSH_PKT, pkt
from api.git.smart_http import SmartHttp
from api.rest.router import GuardedRoute
from node.protocol.model.names import RepositoryName
from node.records.access.log import RecordChange
from node.records.access.records import check_name
from node.records.access.rules import ANONYMOUS, Credential, Decision, Ruling
from tests.support.asgi import ask
from tests.support.authorization import (
    COLUMNS,
    OK,
    PATHS,
    READERS,
    TABLE,
    WORLD,
    WRITERS,
    NotReached,
    app_of,
    three_repositories,
)
from tests.support.fakes.service import ME, NOW_MS, FakeService, make_config
from tests.support.values.access import FakeAccess, access, user


@pytest.fixture
async def service() -> FakeService:
    return await three_repositories()


def routes(app: FastAPI) -> Iterator[tuple[str, str]]:
    for router in app.state.routers:
        for route in router.routes:
            yield from ((method, route.path) for method in route.methods)


def test_no_route_is_missing(service: FakeService, tmp_path: Path) -> None:
    assert set(routes(app_of(service, tmp_path))) == TABLE.keys()


def test_every_route_but_the_openapi_document_is_guarded(
    service: FakeService, tmp_path: Path
) -> None:
    served = iter_route_contexts(app_of(service, tmp_path).routes)
    open_paths = [each.path for each in served if not isinstance(each.original_route, GuardedRoute)]
    assert open_paths == ["/openapi.json"]


@pytest.mark.slow
@pytest.mark.parametrize("who", COLUMNS)
async def test_every_route_checks_its_callers(
    service: FakeService, tmp_path: Path, who: str
) -> None:
    app = app_of(service, tmp_path)
    shown = [("Authorization", f"Bearer {COLUMNS[who]}")] if COLUMNS[who] else []
    for method, path in TABLE:
        asked = path
        for pattern, value in PATHS.items():
            asked = asked.replace(pattern, value)
        # The previous request may have deleted a repository.
        vars(service).update(vars(await three_repositories()))
        try:
            answer = await ask(app, method, asked, headers=shown)
        except NotReached:
            status = OK
        else:
            about = (
                json.loads(answer.body).get("type", "")
                if answer.status >= 400 and answer.body
                else ""
            )
            refused = about in (
                "/problems/unauthenticated",
                "/problems/forbidden",
                "/problems/repository-absent",
            )
            status = answer.status if refused else OK
        assert status == TABLE[method, path][who], f"{method} {path}: {status}"


@pytest.mark.parametrize(
    ("service_name", "wanted"),
    [("git-upload-pack", READERS), ("git-receive-pack", WRITERS)],
    ids=["fetch", "push"],
)
@pytest.mark.parametrize("scheme", ["basic", "bearer"])
async def test_git_paths_admit_exactly_the_expected_callers(
    service: FakeService, tmp_path: Path, service_name: str, wanted: dict[str, int], scheme: str
) -> None:
    app = app_of(service, tmp_path)
    assert GIT.keys() == {"git-upload-pack", "git-receive-pack"}
    service.writes.check = lambda name: None  # type: ignore[attr-defined]
    for who, secret in COLUMNS.items():
        word = b64encode(f"any:{secret}".encode()).decode() if scheme == "basic" else secret
        headers = [("Authorization", f"{scheme} {word}")] if secret else []
        for method, target in (
            ("GET", f"/acme/web.git/info/refs?service={service_name}"),
            ("POST", f"/acme/web.git/{service_name}"),
        ):
            typed = [*headers, ("Content-Type", f"application/x-{service_name}-request")]
            answer = await ask(app, method, target, body=b"0000", headers=typed)
            status = answer.status if answer.status in (401, 403, 404) else OK
            assert status == wanted[who], f"{method} {who}: {answer.status} {answer.body!r}"
            assert ("www-authenticate" in answer.headers) == (status == 401)


@pytest.mark.parametrize(
    ("secret", "repository"),
    [("bob-write", "acme/web"), ("", "acme/open")],
    ids=["token", "public"],
)
async def test_a_fetch_fails_if_access_is_revoked_before_its_request_ends(
    service: FakeService, tmp_path: Path, secret: str, repository: str
) -> None:
    """Access is rechecked when the body ends.
    Otherwise a client could delay the body for hours and still get current refs."""

    def body() -> Iterator[bytes]:
        yield pkt(b"command=ls-refs")
        service.access.state = access({"bob": user("bob", disabled=True)})
        yield FLUSH_PKT

    async def app(scope: Any, receive: Any, send: Any) -> None:
        pieces = body()

        async def slowly() -> dict[str, Any]:
            piece = next(pieces, b"")
            return {"type": "http.request", "body": piece, "more_body": bool(piece)}

        await app_of(service, tmp_path)(scope, slowly, send)

    headers = [
        ("Content-Type", "application/x-git-upload-pack-request"),
        ("Git-Protocol", "version=2"),
    ]
    headers += [("Authorization", f"Bearer {secret}")] if secret else []
    answer = await ask(app, "POST", f"/{repository}.git/git-upload-pack", [b""], headers)
    assert answer.status == 401
    assert not [name for name in answer.headers if name.startswith("x-gitquorum-")], (
        "nor does it tell the version"
    )


async def test_private_and_absent_repositories_are_indistinguishable(
    service: FakeService, tmp_path: Path
) -> None:
    """Response times must not reveal the difference either.
    So the API may call the node only to check access."""
    watched = Mock(wraps=service, access=service.access)
    app = app_of(watched, tmp_path)
    for secret in ("", "bob-all"):
        headers = [("X-Request-Id", "same")] + (
            [("Authorization", f"Bearer {secret}")] if secret else []
        )
        for path in (
            "/repos/eve/{}",
            "/repos/eve/{}/refs",
            "/eve/{}.git/info/refs?service=git-upload-pack",
        ):
            one, other = [
                await ask(app, "GET", path.format(name), headers=headers)
                for name in ("secret", "absent")
            ]
            assert one.status == other.status
            assert one.headers.keys() == other.headers.keys()
            assert one.body.replace(b"secret", b"absent") == other.body
    assert not watched.method_calls
    await ask(app, "GET", "/repos/acme/open")
    assert watched.method_calls


async def test_a_foreign_web_page_can_neither_read_nor_write(
    service: FakeService, tmp_path: Path
) -> None:
    """A malicious page runs in a developer's browser.
    It tries form posts, the browser's saved password, and DNS rebinding."""
    app = app_of(service, tmp_path)
    form = [
        ("Content-Type", "application/x-www-form-urlencoded"),
        ("Origin", "http://evil.example"),
    ]
    stored = [("Authorization", f"Basic {b64encode(b'ada:ada-all').decode()}")]
    for headers in (form, [*form, *stored]):
        for method, path in (
            ("POST", "/repos"),
            ("PATCH", "/access"),
            ("POST", "/tokens"),
            ("GET", "/repos/acme/web"),
        ):
            answer = await ask(app, method, path, b"a=b" if method != "GET" else b"", headers)
            assert answer.status in (400, 401)
            assert not [name for name in answer.headers if name.startswith("access-control-")]
    rebound = await ask(app, "GET", "/repos/acme/open", headers=[("Host", "evil.example")])
    assert rebound.status == 421


async def test_paged_lists_show_only_readable_repositories(
    service: FakeService, tmp_path: Path
) -> None:
    app = app_of(service, tmp_path)
    seen = {}
    for who, secret in COLUMNS.items():
        headers = [("Authorization", f"Bearer {secret}")] if secret else []
        answer = json.loads((await ask(app, "GET", "/repos?limit=1", headers=headers)).body)
        names = [each["repo_id"] for each in answer.get("repositories", [])]
        while answer.get("next"):
            answer = json.loads(
                (
                    await ask(
                        app, "GET", f"/repos?limit=1&cursor={answer['next']}", headers=headers
                    )
                ).body
            )
            names += [each["repo_id"] for each in answer["repositories"]]
        seen[who] = names
    assert seen["nobody"] == ["acme/open"]
    assert seen["reader"] == seen["writer"] == ["acme/open", "acme/web"]
    assert seen["rival"] == ["acme/open", "eve/secret"]
    assert seen["root"] == seen["operator"] == ["acme/open", "acme/web", "eve/secret"]
    assert seen["revoked"] == []


async def test_anonymous_clients_see_only_readiness_in_the_health_response(
    service: FakeService, tmp_path: Path
) -> None:
    app = app_of(service, tmp_path)
    assert json.loads((await ask(app, "GET", "/health")).body).keys() == {
        "status",
        "ready",
        "write_ready",
        "timestamp",
        "time",
    }
    root = json.loads(
        (await ask(app, "GET", "/health", headers=[("Authorization", "Bearer root-all")])).body
    )
    assert root["node_id"] == "node-1"


@pytest.mark.slow
@pytest.mark.parametrize(
    "given", [["Bearer x", "Bearer y"], ["Basic !"], ["Bearer"], ["Digest x"], [""]]
)
async def test_rest_refuses_malformed_and_conflicting_credentials(
    service: FakeService, tmp_path: Path, given: list[str]
) -> None:
    answer = await ask(
        app_of(service, tmp_path),
        "GET",
        "/repos",
        headers=[("Authorization", each) for each in given],
    )
    assert answer.status == 400
    assert "www-authenticate" not in answer.headers


async def log_of(
    service: FakeService, folder: Path, secret: str, query: str = ""
) -> list[dict[str, Any]]:
    headers = [("Authorization", f"Bearer {secret}")]
    answer = json.loads(
        (await ask(app_of(service, folder), "GET", f"/access/log{query}", headers=headers)).body
    )
    return answer["changes"]


@pytest.mark.slow
async def test_the_access_log_shows_only_records_that_the_caller_may_edit(
    service: FakeService, tmp_path: Path
) -> None:
    def changed(version: int, name: str, at_ms: int = NOW_MS + 1) -> RecordChange:
        record = WORLD.records[check_name(name)]
        return RecordChange(version, at_ms, "root/all", ME, check_name(name), None, record)

    service.access_changes = [
        changed(1, "acme/web", NOW_MS - 1),
        changed(2, "acme/web"),
        changed(3, "bob"),
        changed(4, "eve"),
    ]
    seen = {
        secret: await log_of(service, tmp_path, secret)
        for secret in ("root-all", "ada-all", "bob-all", "eve-read")
    }
    versions = {secret: [each["version"] for each in found] for secret, found in seen.items()}
    assert versions == {"root-all": [1, 2, 3, 4], "ada-all": [2], "bob-all": [3], "eve-read": []}, (
        "an earlier repository's"
    )
    assert "sha256" in json.dumps(seen["root-all"])
    assert "sha256" not in json.dumps(seen["ada-all"] + seen["bob-all"])
    assert seen["ada-all"][0]["after"]["tokens"] == {"read": {"may": "read"}}
    assert [each["record"] for each in await log_of(service, tmp_path, "gqo_", "?account=bob")] == [
        "bob"
    ]


async def logged(
    service: FakeService, folder: Path, secret: str, *asked: tuple[str, str], **headers: str
) -> list[tuple[str, ...]]:
    given = {
        "Authorization": f"Bearer {secret}",
        **{name.replace("_", "-"): value for name, value in headers.items()},
    }
    with capture_logs() as logs:
        for method, target in asked:
            with suppress(NotReached):
                await ask(
                    app_of(service, folder),
                    method,
                    target,
                    b"0000" if method == "POST" else b"",
                    headers=given,
                )
    assert secret not in str(logs)
    assert {line["log_level"] for line in logs if line["event"] == "access"} <= {"info"}
    return [
        (line["account"], line["what"], line["repository"])
        for line in logs
        if line["event"] == "access"
    ]


@pytest.mark.slow
async def test_reads_of_private_repositories_are_logged(
    service: FakeService, tmp_path: Path
) -> None:
    refs = "GET /repos/{owner}/{repo}/refs"
    asked = [("GET", f"/repos/{name}/refs") for name in ("acme/web", "acme/open", "eve/secret")]
    assert await logged(service, tmp_path, "bob-write", *asked) == [("bob/write", refs, "acme/web")]
    service.access = FakeAccess()
    assert await logged(service, tmp_path, "bob-write", *asked) == [], "everybody may do everything"


@pytest.mark.slow
async def test_operator_requests_are_logged_except_for_probes(
    service: FakeService, tmp_path: Path
) -> None:
    asked = [
        ("GET", "/health"),
        ("GET", "/whoami"),
        ("GET", "/repos"),
        ("GET", "/repos/acme/open"),
        ("POST", "/scrub"),
    ]
    assert await logged(service, tmp_path, "gqo_1", *asked) == [
        ("operator/node-1", "GET /repos", ""),
        ("operator/node-1", "GET /repos/{owner}/{repo}", "acme/open"),
        ("operator/node-1", "POST /scrub", ""),
    ]
    assert await logged(service, tmp_path, "root-all", *asked) == []


async def test_listing_private_refs_is_logged_once(service: FakeService, tmp_path: Path) -> None:
    refs = ("GET", "/acme/web.git/info/refs?service=git-upload-pack")
    fetch = ("POST", "/acme/web.git/git-upload-pack")
    line = ("bob/read", "git-upload-pack", "acme/web")
    typed = {"Content_Type": "application/x-git-upload-pack-request"}
    lines = await logged(
        service, tmp_path, "bob-read", refs, fetch, Git_Protocol="version=2", **typed
    )
    assert lines == [line]
    assert await logged(service, tmp_path, "bob-read", refs) == [line]
    public = refs[0], refs[1].replace("web", "open")
    assert await logged(service, tmp_path, "bob-read", public) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("secret", "client"),
    [
        ("", "127.0.0.1"),
        ("ada-all", "ada"),
        ("ada-read", "ada"),
        ("acme/web-read", "acme/web/read"),
        ("gqo_", "operator/node-1"),
    ],
)
async def test_every_read_is_attributed_to_its_client(
    service: FakeService, tmp_path: Path, secret: str, client: str
) -> None:
    shown = [("Authorization", f"Bearer {secret}")] if secret else []
    for path in ("/repos/acme/open/refs", "/acme/open.git/info/refs?service=git-upload-pack"):
        service.clients.clear()
        assert (await ask(app_of(service, tmp_path), "GET", path, headers=shown)).status == 200
        assert service.clients == {client}


@pytest.mark.parametrize(
    "path", ["/repos/acme/web/refs", "/acme/web.git/info/refs?service=git-upload-pack"]
)
async def test_only_the_client_above_the_rate_limit_gets_429(
    service: FakeService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    now_s = 5.0
    monkeypatch.setattr(rate_limiter, "time", SimpleNamespace(monotonic=lambda: now_s))
    config = make_config(tmp_path, client_requests_per_s=1)
    app = create_app(service, config, smart_http=SmartHttp(service, config))

    async def status(secret: str) -> int:
        answer = await ask(
            app,
            "GET",
            path,
            headers={"Authorization": f"Bearer {secret}", "User-Agent": "git/2.47"},
        )
        if answer.status != 200:
            assert answer.headers["retry-after"] == "1"
            assert b"ada sends more than 1 requests a second" in answer.body
        return answer.status

    assert [await status("ada-all") for _ in range(11)] == [200] * 10 + [429]
    assert await status("ada-read") == 429, "an account's tokens are one client"
    assert await status("bob-write") == 200
    assert {await status("gqo_") for _ in range(12)} == {200}
    now_s += 1.0
    assert [await status("ada-all") for _ in range(2)] == [200, 429]


@pytest.mark.parametrize(
    "path", ["/repos", "/repos/acme/web/refs", "/acme/web.git/info/refs?service=git-upload-pack"]
)
async def test_unidentified_clients_are_rate_limited_by_address(
    service: FakeService, tmp_path: Path, path: str
) -> None:
    """Refused requests must also count toward the rate limit."""
    config = make_config(tmp_path, client_requests_per_s=1)
    app = create_app(service, config, smart_http=SmartHttp(service, config))
    statuses = [
        (await ask(app, "GET", path, headers={"Authorization": "Bearer what"})).status
        for _ in range(12)
    ]
    assert 429 not in statuses[:9]
    assert statuses[-1] == 429


async def test_a_transaction_lookup_is_503_if_access_cannot_be_decided(
    service: FakeService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def unsure(*_: Any) -> Decision:
        return Decision(Ruling.UNKNOWN, ANONYMOUS, "this node cannot ask the others")

    app = app_of(service, tmp_path)
    outcome = await service.names.create(
        RepositoryName("acme", "new"), by=Credential(), head=None, key=None
    )
    monkeypatch.setattr(service.access, "decide", unsure)
    answer = await ask(
        app, "GET", f"/transactions/{outcome.txn}", headers={"Authorization": "Bearer ada-all"}
    )
    assert answer.status == 503


async def test_a_node_is_not_ready_while_its_access_records_are_unconfirmed(
    service: FakeService, tmp_path: Path
) -> None:
    service.access = outdated = FakeAccess(WORLD)
    outdated.known = False
    for path in ("/readyz", "/readyz?role=write"):
        answer = await ask(app_of(service, tmp_path), "GET", path)
        assert answer.status == 503
        assert answer.json["type"] == "/problems/access-unknown"
        assert "access rights" in answer.json["detail"]


@pytest.mark.parametrize(("day", "warned"), [(17, False), (18, True), (31, True)])
async def test_a_push_warns_if_its_token_expires_within_14_days(
    service: FakeService, tmp_path: Path, day: int, warned: bool
) -> None:
    committed = await service.names.create(
        RepositoryName("late", "web"), by=Credential(), head=None, key=None
    )
    service.pushes.push = AsyncMock(return_value=committed)
    service.access = earlier = FakeAccess(WORLD)
    earlier.now = datetime(2027, 5, day, tzinfo=UTC)
    body = (
        pkt(f"{'1' * 40} {'0' * 40} refs/heads/x\0report-status side-band-64k quiet".encode())
        + FLUSH_PKT
    )
    headers = {
        "Authorization": "Bearer late-all",
        "Content-Type": "application/x-git-receive-pack-request",
    }
    answer = await ask(
        app_of(service, tmp_path), "POST", "/late/web.git/git-receive-pack", body, headers
    )
    assert b"ok refs/heads/x" in answer.body
    assert (b"\x02warning: the token late/old ends on 2027-05-31" in answer.body) == warned


async def test_readers_of_a_repository_see_its_description(
    service: FakeService, tmp_path: Path
) -> None:
    answer = await ask(app_of(service, tmp_path), "GET", "/repos/acme/open")
    assert answer.json["about"] == "The shop"

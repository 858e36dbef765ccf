"""Tests which host names a node accepts in REST and Git requests."""

from itertools import product
from pathlib import Path

import pytest

from api.app import create_app
from api.git.smart_http import SmartHttp
from tests.support.asgi import ask
from tests.support.fakes.service import FakeService, make_config

PATHS = (
    "/livez",
    "/alice/project.git/info/refs?service=git-upload-pack",
    "/nowhere",
    "/repos/%2f/x",
)


@pytest.mark.slow
async def test_a_request_for_an_unknown_host_is_refused(tmp_path: Path) -> None:
    unknown = "example.org", "git.example.org.evil.com", "127.0.0.1.evil.com", "[::1", "", ":3001"
    addresses = "127.0.0.1", "127.0.0.1:3001", "10.1.2.3", "[::1]:3001"
    names = (
        "localhost",
        "LocalHost:3001",
        "git.example.org",
        "git.example.org:8443",
        "xn--bcher-kva.example",
    )
    service = FakeService()
    members = make_config(tmp_path).members
    members = (
        members[0],
        members[1],
        members[2].model_copy(update={"url": "https://bücher.example"}),
    )
    config = make_config(
        tmp_path, public_url="https://git.example.org", members=members, access="tokens"
    )
    app = create_app(service, config, smart_http=SmartHttp(service, config))
    for host, path in product(unknown, PATHS):
        answer = await ask(app, "GET", path, headers={"Host": host})
        assert answer.status == 421, (host, path)
        assert answer.json["type"] == "/problems/wrong-host"
        assert "public_url" in answer.json["detail"]
    assert not service.calls
    for host, path in product(addresses + names, PATHS):
        assert (await ask(app, "GET", path, headers={"Host": host})).status != 421, (host, path)


async def test_the_error_shown_by_git_names_the_missing_setting(tmp_path: Path) -> None:
    config = make_config(tmp_path)
    app = SmartHttp(FakeService(), config)
    answer = await ask(app, "GET", PATHS[1], headers={"Host": "git.corp", "User-Agent": "git/2.47"})
    assert answer.headers["content-type"].startswith("text/plain")
    assert all(name in answer.body for name in (b"git.corp", b"public_url"))

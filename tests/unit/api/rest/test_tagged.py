"""Clients may cache REST responses by ``ETag``.
The server checks permissions before it returns 304."""

from pathlib import Path
from typing import Any

import pytest

from api.app import bare_app, create_app
from api.rest import openapi
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.asgi import Answer, ask
from tests.support.fakes.service import FakeService, make_config
from tests.support.values.access import FakeAccess, access, user

READS = {
    path: methods["get"]
    for path, methods in openapi.document(bare_app())["paths"].items()
    if "get" in methods
}
NOT_KEPT = {
    "/-/ca",
    "/-/nodes",
    "/-/ssh",
    "/-/upgrade",
    "/health",
    "/livez",
    "/readyz",
    "/problems/{slug}",
}
NEEDS_A_DISK = {"/-/search", "/repos/{owner}/{repo}/search", "/repos/{owner}/{repo}/missing-files"}
PARTS = {
    "owner": "ada",
    "repo": "web",
    "transaction_id": "tx-1",
    "slug": "busy",
    "mirror": "github",
}
REPO = "/repos/ada/web"


@pytest.fixture
async def service() -> FakeService:
    made = FakeService()
    await made.create(RepositoryName("ada", "web"), by=Credential(), head=None, key=None)
    return made


@pytest.fixture
def app(service: FakeService, tmp_path: Path) -> Any:
    return create_app(service, make_config(tmp_path))


def stable_headers(answer: Answer) -> dict[str, str]:
    return {
        name: value
        for name, value in answer.headers.items()
        if not name.startswith(("content-", "x-request-id"))
    }


async def test_a_cached_read_gets_304_with_the_same_headers(app: Any) -> None:
    for template in sorted(READS.keys() - NOT_KEPT - NEEDS_A_DISK):
        query = "?for=ada/web" if template == "/-/last-use" else ""
        path = template.format_map(PARTS) + query
        first = await ask(app, "GET", path)
        assert first.status == 200, template
        assert first.headers["cache-control"] == "private, no-cache", template
        again = await ask(app, "GET", path, headers={"If-None-Match": first.headers["etag"]})
        assert again.status == 304, template
        assert again.body == b"", template
        assert stable_headers(again) == stable_headers(first), template
        assert "content-length" not in again.headers, template
        assert "ETag" in READS[template]["responses"]["304"]["headers"], template
        names = [each["name"] for each in READS[template]["parameters"]]
        assert names.count("If-None-Match") == 1, template


@pytest.mark.parametrize(
    ("given", "status"), [('"x", W/{}', 304), ("{}", 304), ("*", 304), ('W/"x"', 200), ("", 200)]
)
async def test_etags_are_compared_weakly_and_may_be_given_as_a_list(
    app: Any, given: str, status: int
) -> None:
    tag = (await ask(app, "GET", REPO)).headers["etag"].removeprefix("W/")
    assert (
        await ask(app, "GET", REPO, headers={"If-None-Match": given.format(tag)})
    ).status == status


async def test_a_change_produces_a_new_etag(app: Any) -> None:
    kept = {"If-None-Match": (await ask(app, "GET", "/repos")).headers["etag"]}
    await ask(app, "POST", "/repos", json_body={"repo_id": "ada/more"})
    after = await ask(app, "GET", "/repos", headers=kept)
    assert after.status == 200
    assert after.headers["etag"] != kept["If-None-Match"]


async def test_a_revoked_client_is_refused_even_if_it_has_a_cached_response(
    app: Any, service: FakeService
) -> None:
    accounts = {"ada": user("ada"), "bob": user("bob")}
    bob = {"Authorization": "Bearer bob-read"}
    service.access = FakeAccess(access({**accounts, "ada/web": {"grants": {"bob": "read"}}}))
    tag = (await ask(app, "GET", REPO, headers=bob)).headers["etag"]
    service.access = FakeAccess(access(accounts))
    for given in (tag, "*"):
        answer = await ask(app, "GET", REPO, headers={**bob, "If-None-Match": given})
        assert answer.status == 404
        assert "etag" not in answer.headers


async def test_writes_and_probes_are_never_cached(app: Any) -> None:
    anything = {"If-None-Match": "*"}
    answers = [await ask(app, "GET", path.format_map(PARTS), headers=anything) for path in NOT_KEPT]
    answers.append(
        await ask(app, "POST", "/repos", json_body={"repo_id": "ada/more"}, headers=anything)
    )
    answers.append(await ask(app, "DELETE", REPO, headers=anything))
    for answer in answers:
        assert answer.status < 300
        assert answer.headers["cache-control"] == "no-store"
        assert "etag" not in answer.headers

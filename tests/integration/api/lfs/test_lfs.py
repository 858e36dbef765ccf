"""Tests Git LFS and forks over HTTP with a real node. Covers permissions and bad requests."""

import json
import os
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from api.app import create_app
from api.git.smart_http import SmartHttp
from api.lfs.app import ROUTES
from node.records.access.credentials import tickets
from node.records.access.rules import Credential
from node.service.records.access_edits import TokenRequest
from node.storage.lfs import outgoing
from tests.support.asgi import Answer, ask
from tests.support.in_process.git_node import git_node
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.values.lfs import file_of

LOGO = b"0123456789"
OID = file_of(LOGO).sha256


@dataclass
class LfsNode:
    """A node on which ada may write to acme/web and acme/other, bob may read acme/web, and eve has
    no rights."""

    app: Any
    service: Any
    tokens: dict[str, str]

    async def ask(
        self,
        who: str,
        method: str,
        path: str,
        body: Any = b"",
        *,
        on: str = "acme/web",
        **more: str,
    ) -> Answer:
        headers = {
            "Host": "localhost:7",
            **({"Authorization": f"Bearer {self.tokens.get(who, who)}"} if who else {}),
            **more,
        }
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
            headers = {"Content-Type": "application/vnd.git-lfs+json; charset=utf-8", **headers}
        return await ask(self.app, method, f"/{on}.git/info/lfs/{path}", body, headers)

    async def edit(self, patch: Mapping[str, object]) -> None:
        await self.service.edits.edit(OPERATOR, patch)
        await self.service.access.try_refresh()

    async def batch(
        self, who: str, operation: str, on: str = "acme/web", size: int = len(LOGO)
    ) -> Answer:
        return await self.ask(
            who,
            "POST",
            "objects/batch",
            {"operation": operation, "objects": [{"oid": OID, "size": size}]},
            on=on,
        )

    async def ticket(self, who: str, operation: str, on: str = "acme/web") -> str:
        answer = await self.batch(who, operation, on)
        action: Mapping[str, Any] = answer.json["objects"][0]["actions"][operation]
        return str(action["header"]["Authorization"].removeprefix("Bearer "))


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[LfsNode]:
    async with git_node(tmp_path, access="tokens") as node:
        await node.edits.edit(OPERATOR, {name: {"kind": "user"} for name in ("ada", "bob", "eve")})
        for name, grants in (
            ("acme/web", {"ada": "write", "bob": "read"}),
            ("acme/other", {"ada": "write"}),
        ):
            await node.make(name)
            await node.edits.edit(OPERATOR, {name: {"grants": grants}})
        made = {
            who: await node.edits.create_token(OPERATOR, TokenRequest(who, "t", "all", None, False))
            for who in ("ada", "bob", "eve")
        }
        service = node.cluster[A].service
        app = create_app(service, node.config, smart_http=SmartHttp(service, node.config))
        found = LfsNode(app, service, {who: token.secret for who, token in made.items()})
        assert (await found.ask("ada", "PUT", f"objects/{OID}", LOGO)).status == 200
        yield found


REQUESTS = [
    ("POST", "objects/batch", {"operation": "download", "objects": []}, 200, 200),
    ("POST", "objects/batch", {"operation": "upload", "objects": []}, 200, 401),
    ("GET", f"objects/{OID}", b"", 200, 200),
    ("HEAD", f"objects/{OID}", b"", 200, 200),
    ("PUT", f"objects/{OID}", LOGO, 200, 401),
    ("GET", "locks", b"", 200, 401),
    ("POST", "locks", {"path": "a"}, 403, 401),
    ("POST", "locks/verify", {}, 200, 401),
    ("POST", "locks/1/unlock", {}, 403, 401),
]
"""Each entry ends with two expected statuses: for a reader, who may propose, and for an anonymous
client of a public repository."""


@pytest.mark.usefixtures("unpaced_queries")
async def test_every_route_checks_the_required_permission(site: LfsNode) -> None:
    assert len({request[:2] for request in REQUESTS}) == sum(map(len, ROUTES.values()))
    for method, path, body, reader, _ in REQUESTS:
        assert [(await site.ask(who, method, path, body)).status for who in ("", "eve", "bob")] == [
            401,
            404,
            reader,
        ], path
        hidden, absent = [
            await site.ask("eve", method, path, body, on=on) for on in ("acme/web", "acme/wee")
        ]
        if method != "HEAD":
            assert hidden.json["message"] == absent.json["message"].replace("wee", "web")
    await site.edit({"acme/web": {"public": True}})
    for method, path, body, _, stranger in REQUESTS:
        answer = await site.ask("", method, path, body)
        assert answer.status == stranger, path
        assert ("lfs-authenticate" in answer.headers) == (stranger == 401)
        assert "www-authenticate" not in answer.headers


async def test_knowing_a_hash_gives_no_access_to_files_of_other_repositories(site: LfsNode) -> None:
    """A repository serves only the files that were uploaded to it (L3)."""
    answer = await site.batch("ada", "download", "acme/other")
    assert answer.json["objects"][0]["error"]["code"] == 404
    assert (await site.ask("ada", "GET", f"objects/{OID}", on="acme/other")).status == 404
    assert (
        await site.ask("ada", "PUT", f"objects/{OID}", LOGO[::-1], on="acme/other")
    ).status == 400
    assert "actions" not in (await site.batch("ada", "upload")).json["objects"][0]


async def test_a_ticket_counts_if_a_proxy_has_joined_it_to_a_second_header(site: LfsNode) -> None:
    ticket = await site.ticket("ada", "download")
    joined = f"{ticket},Bearer {site.tokens['ada']}"
    assert (await site.ask(joined, "GET", f"objects/{OID}")).body == LOGO


async def test_a_ticket_is_limited_to_one_repository_and_one_operation(
    site: LfsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    down = await site.ticket("ada", "download")
    up = await site.ticket("ada", "upload", "acme/other")
    assert (await site.ask(down, "GET", f"objects/{OID}")).body == LOGO
    assert (await site.ask(down, "PUT", f"objects/{OID}", LOGO)).status == 403
    assert (await site.ask(up, "GET", f"objects/{OID}")).status == 403
    assert await site.ticket(down, "download") == down, "it gets no newer one"
    for path in ("/acme/web.git/info/refs?service=git-upload-pack", "/repos/acme/web"):
        assert (
            await ask(
                site.app,
                "GET",
                path,
                headers={"Host": "localhost", "Authorization": f"Bearer {down}"},
            )
        ).status == 401
    assert site.service.access.session(down.removeprefix(tickets.PREFIX)) == Credential()
    long_ago_s = site.service.access.time.earliest_ms // 1000 - tickets.LIFETIME_S - 2
    monkeypatch.setattr(site.service.access, "_issued_at_s", lambda _: long_ago_s)
    for bad in (await site.ticket("ada", "download"), down[:-9] + down[-9:].swapcase()):
        assert (await site.ask(bad, "GET", f"objects/{OID}")).status == 401
    await site.edit({"ada": {"tokens": {"t": None}}})
    assert (await site.ask(down, "GET", f"objects/{OID}")).status == 401


async def test_links_use_the_requests_host_also_if_public_url_is_set(
    site: LfsNode, tmp_path: Path
) -> None:
    """Links must point to an address that the client can reach (L7)."""
    config = site.app.state.config.model_copy(update={"public_url": "https://localhost/git"})
    behind = LfsNode(
        create_app(site.service, config, smart_http=SmartHttp(site.service, config)),
        site.service,
        site.tokens,
    )
    for each, url in ((site, "http://localhost:7"), (behind, "http://localhost:7/git")):
        action = (await each.batch("bob", "download")).json["objects"][0]["actions"]["download"]
        assert action["href"] == f"{url}/acme/web.git/info/lfs/objects/{OID}"


async def test_ranges_are_served(site: LfsNode) -> None:
    for asked, status, body in (
        ("3-", 206, LOGO[3:]),
        ("0-3", 206, LOGO[:4]),
        ("8-99", 206, LOGO[8:]),
        ("-3", 206, LOGO[-3:]),
        ("0-1,4-5", 200, LOGO),
        ("10-", 416, None),
    ):
        answer = await site.ask("bob", "GET", f"objects/{OID}", Range=f"bytes={asked}")
        assert answer.status == status
        assert answer.body == (body or answer.body)
        assert answer.complete is True
        assert int(answer.headers["content-length"]) == len(answer.body)


async def test_a_long_file_is_served_in_ranges_and_not_read_for_a_client_that_has_left(
    site: LfsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outgoing, "STEP_BYTES", 300_000)
    content = os.urandom(3_000_000)
    path = f"objects/{file_of(content).sha256}"
    assert (await site.ask("ada", "PUT", path, content)).status == 200
    for first, last in (
        (0, 2_999_999),
        (0, 0),
        (0, 299_999),
        (299_999, 300_000),
        (7, 1_000_000),
        (2_999_999, 2_999_999),
    ):
        answer = await site.ask("bob", "GET", path, Range=f"bytes={first}-{last}")
        assert answer.body == content[first : last + 1]
        assert answer.complete is True
    headers = {"Host": "localhost:7", "Authorization": f"Bearer {site.tokens['bob']}"}
    left = await ask(
        site.app, "GET", f"/acme/web.git/info/lfs/{path}", b"", headers, then="hang up"
    )
    assert len(left.body) < len(content)
    assert left.complete is False


async def test_bad_requests_get_a_status_and_a_message(site: LfsNode) -> None:
    batch = {"operation": "upload", "objects": [{"oid": OID, "size": 1}]}
    for method, path, body, status in (
        ("POST", "objects/batch", {**batch, "objects": [{"oid": "../../x", "size": 1}]}, 422),
        ("POST", "objects/batch", {**batch, "objects": [{"oid": f"{OID}\n", "size": 1}]}, 422),
        ("POST", "objects/batch", {**batch, "objects": [{"oid": OID, "size": -1}]}, 422),
        ("POST", "objects/batch", {**batch, "transfers": ["tus"]}, 422),
        ("POST", "objects/batch", {**batch, "pad": "x" * 300_000}, 413),
        ("POST", "objects/batch", json.dumps(batch).encode(), 415),
        ("POST", "locks", {"path": "a\nb"}, 422),
        ("POST", "locks", {"path": ""}, 422),
        ("POST", "locks/nobody/unlock", {}, 404),
        ("GET", "locks?limit=x", b"", 422),
        ("DELETE", f"objects/{OID}", b"", 405),
        ("GET", "objects/..", b"", 404),
    ):
        answer = await site.ask("ada", method, path, body)
        assert answer.status == status, (path, answer.json)
        assert answer.json["message"], (path, answer.json)
    response = await site.batch("ada", "upload", "acme/other", 5 * 1024**3)
    assert response.json["objects"][0]["error"]["code"] == 413
    site.service.files._storage.store.free_bytes = lambda: 0
    response = await site.batch("ada", "upload", "acme/other")
    assert response.json["objects"][0]["error"]["code"] == 507


async def test_locks_are_paginated_and_only_an_admin_can_break_a_lock(site: LfsNode) -> None:
    await site.edit({"acme/web": {"grants": {"bob": "write", "eve": "admin"}}})
    ids = [
        (await site.ask(who, "POST", "locks", {"path": path})).json["lock"]["id"]
        for who, path in zip(("ada", "ada", "bob"), "abc", strict=True)
    ]
    first = (await site.ask("bob", "POST", "locks/verify", {"limit": 2})).json
    rest = (await site.ask("bob", "POST", "locks/verify", {"cursor": first["next_cursor"]})).json
    assert [
        [lock["path"] for lock in page[whose]]
        for page in (first, rest)
        for whose in ("ours", "theirs")
    ] == [
        [],
        ["a", "b"],
        ["c"],
        [],
    ]
    for who, force, status in (
        ("bob", False, 403),
        ("bob", True, 403),
        ("eve", False, 403),
        ("eve", True, 200),
        ("ada", False, 404),
    ):
        assert (
            await site.ask(who, "POST", f"locks/{ids[0]}/unlock", {"force": force})
        ).status == status
    assert (await site.ask("ada", "POST", f"locks/{ids[1]}/unlock", {})).status == 200
    assert [
        lock["id"] for lock in (await site.ask("ada", "GET", "locks?path=c")).json["locks"]
    ] == ids[2:]


async def test_forking_requires_write_access_to_the_parent(site: LfsNode) -> None:
    async def fork(who: str, name: str) -> Answer:
        headers = {"Host": "localhost", "Authorization": f"Bearer {site.tokens[who]}"}
        return await ask(
            site.app,
            "POST",
            "/repos",
            headers=headers,
            json_body={"repo_id": name, "from": "acme/web"},
        )

    assert [
        (await fork(who, f"{owner}/web")).status
        for who, owner in (("eve", "eve"), ("bob", "bob"), ("ada", "bob"))
    ] == [404, 403, 403]
    assert (await fork("ada", "ada/web")).json["parent"]["large_files"] == 1
    assert [
        (await site.ask(who, "GET", f"objects/{OID}", on="ada/web")).status
        for who in ("ada", "bob")
    ] == [200, 404]

"""Tests access to every URL of the web UI, for every kind of viewer and every session state."""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest

from api.web import addresses
from node.protocol.model.names import RepositoryName
from node.records.access.credentials import sessions
from node.records.access.rules import Credential
from tests.support.asgi import Answer, ask
from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import Visitor, WebSite, site, words

SECRET = "the-secret-words"

OPEN = {
    "": 200,
    "/files/main:src": 200,
    "/blob/main/src/a.py": 302,
    "/raw/main:README.md": 200,
    "/log": 200,
    "/commit/main": 200,
    "/commit/main.patch": 200,
    "/lines/main:README.md?file=1&gaps=1.1.1&expand=1.1-1": 200,
    "/compare/main...topic": 200,
    "/compare?base=main": 200,
    "/refs": 200,
    "/pulls": 200,
    "/queue/main": 200,
    "/pull/1": 200,
    "/pull/1/commits": 200,
    "/pulls/1": 303,
    "/pull/1/files": 200,
    "/releases": 200,
    "/releases/latest": 404,
    "/releases/download/v1/app.zip": 404,
    "/archive/main.tar.gz": 200,
    "/zipball/main": 200,
}
"""The pages of a public repository that an anonymous visitor may see."""
SIGNED_IN = {
    "/pushes": 200,
    "/pull/new/topic": 302,
    "/pull/names?pull=1": 200,
    f"/pull/quote?suggest=body:{'1' * 40}:{'1' * 40}:RIGHT:1:a": 200,
    "/pull/1/comments/1000001": 404,
    "/pull/1/revert": 404,
    "/pull/of/1111111/copy": 404,
    "/log?page=2": 404,
    "/find/main:?q=the": 200,
    "/blame/main:README.md": 200,
    "/edit/main:README.md": 200,
    "/delete/main:README.md": 200,
    "/new/main:": 200,
    "/upload/main:src": 200,
}
"""The additional pages that a signed-in reader may see."""
ADMINS = {
    "/settings": 200,
    "/settings/reviews": 200,
    "/settings/reviews.csv": 200,
    "/pull/1/edit": 200,
    f"/restore?ref=refs/heads/topic&to={'1' * 40}": 200,
    "/restore/push?version=1&id=none": 404,
    "/refs/new/branch": 200,
    "/releases/new": 200,
    "/refs/delete/heads/topic": 200,
}

OF_A_REPOSITORY = OPEN | SIGNED_IN | ADMINS
OF_THE_SITE = (
    "/",
    "/?q=e",
    "/acme",
    "/-/sign-in",
    "/-/new",
    "/-/pulls",
    "/-/pulls/count",
    "/-/search?q=the",
    "/-/trash",
    "/-/account",
    "/-/confirm-email",
    "/-/unsubscribe",
    "/-/cluster",
    "/-/help",
    "/-/push/20260101-0",
)
OF_THE_SITE += ("/-/sign-in/corp", "/-/sign-in/corp/callback")
ADMINISTRATION = {
    # Maps each page to the viewers who may see it, and to the HTTP status that other accounts get.
    "/-/admin/accounts": ({"boss", "operator"}, 403),
    "/-/admin/accounts/eve": ({"boss", "operator"}, 403),
    "/-/admin/groups": ({"eve", "reader", "owner", "boss", "operator"}, 403),
    "/-/admin/groups/acme": ({"owner", "boss", "operator"}, 404),
    "/-/admin/groups/absent": (set(), 404),
    "/-/admin/log": ({"eve", "reader", "owner", "boss", "operator"}, 403),
    "/-/admin/webhooks": ({"eve", "reader", "owner", "boss", "operator"}, 403),
}

FOR_GUESTS = {*OPEN, *SIGNED_IN} - {"/pushes"}
ROLES = {
    # Maps each viewer to the pages they may see in the public repository and in the private
    # repository.
    "stranger": (OPEN, {}),
    "eve": (FOR_GUESTS, {}),
    "reader": (FOR_GUESTS, OPEN | SIGNED_IN),
    "owner": (OF_A_REPOSITORY, OF_A_REPOSITORY),
    "boss": (OF_A_REPOSITORY, OF_A_REPOSITORY),
    "operator": (OF_A_REPOSITORY, OF_A_REPOSITORY),
}


@dataclass
class SiteWithViewers:
    here: WebSite
    viewers: dict[str, Visitor]


async def populate(here: WebSite) -> SiteWithViewers:
    viewers = {
        name: await here.account(name, admin=name == "boss")
        for name in ("eve", "reader", "owner", "boss")
    }
    await here.edit({"acme": {"kind": "group", "members": {"owner": "admin"}}})
    for name, text, record in (
        ("acme/public", "the words", {"public": True}),
        ("acme/hidden", SECRET, {"grants": {"reader": "read"}}),
    ):
        first = await here.create(
            name, {"README.md": text, "src/a.py": "a = 1\n"}, about=text, **record
        )
        await here.commit(name, {"b": text}, text, "topic", onto=first)
        proposal = {"title": text, "head": "topic", "base": "main"}
        await Api(here, token=viewers["owner"].token)(
            "POST", f"/api/v3/repos/{name}/pulls", proposal
        )
    viewers["stranger"] = here.stranger()
    viewers["operator"] = Visitor(here.apps[A], here.service.access.begin_session(OPERATOR))
    return SiteWithViewers(here, viewers)


@pytest.fixture
async def world(tmp_path: Path, unpaced_queries: None) -> AsyncIterator[SiteWithViewers]:
    async with site(tmp_path) as here:
        yield await populate(here)


def whole(answer: Answer) -> tuple[object, ...]:
    return (
        answer.status,
        answer.body,
        {name: value for name, value in answer.headers.items() if name != "x-request-id"},
    )


async def check(viewer: Visitor, role: str) -> None:
    nothing = whole(await viewer.get("/acme/absent"))
    assert nothing[0] == 404
    for name, allowed in zip(("acme/public", "acme/hidden"), ROLES[role], strict=True):
        for path, status in OF_A_REPOSITORY.items():
            answer = await viewer.get(f"/{name}{path}")
            if not allowed:
                assert whole(answer) == nothing, (role, path)
            else:
                refusal = 401 if role == "stranger" else 403
                assert answer.status == (status if path in allowed else refusal), (role, name, path)
            assert whole(await viewer.get(f"/acme/absent{path}")) == nothing, (role, path)
    for path, (viewers, otherwise) in ADMINISTRATION.items():
        refusal = 401 if role == "stranger" else otherwise
        assert (await viewer.get(path)).status == (200 if role in viewers else refusal), path
    for path in OF_THE_SITE:
        body = (await viewer.get(path)).body
        assert ROLES[role][1] or not re.search(
            rb"acme/(</span>)?hidden|" + SECRET.encode(), body
        ), (role, path)


def test_the_permission_table_covers_every_url() -> None:
    paths = (*(f"/acme/web{path}" for path in OF_A_REPOSITORY), *OF_THE_SITE, *ADMINISTRATION)
    met = {found[0] for path in paths if (found := addresses.find("GET", path.partition("?")[0]))}
    assert [
        each.pattern.pattern
        for each in addresses.ADDRESSES
        if each.method == "GET" and each not in met
    ] == []


async def test_cached_and_uncached_pages_follow_the_permission_table(
    world: SiteWithViewers,
) -> None:
    for role in reversed(ROLES):  # privileged viewers go first and fill the cache
        await check(world.viewers[role], role)


async def test_an_expired_or_revoked_session_is_treated_as_anonymous(
    world: SiteWithViewers,
) -> None:
    here = world.here
    reader = world.viewers["reader"]
    await check(reader, "reader")
    long_ago_s = here.cluster[A].clock.wall_ms() // 1000 - sessions.ACCOUNT_S - 1
    old = sessions.begin(
        Credential.of(reader.token), "gitquorum", A, long_ago_s, here.cluster.signers[A].sign
    )
    await check(Visitor(reader.app, old), "stranger")
    yesterday = (here.service.access.now.date() - timedelta(days=1)).isoformat()
    await here.edit({"reader": {"tokens": {"browser": None}}, "owner": {"disabled": True}})
    await here.edit({"boss": {"tokens": {"browser": {"ends": yesterday}}}})
    await asyncio.gather(
        *(check(world.viewers[role], "stranger") for role in ("reader", "owner", "boss"))
    )


async def test_revoking_a_token_clears_the_browsers_session_cookie(world: SiteWithViewers) -> None:
    reader = world.viewers["reader"]
    for visitor in (reader, world.here.stranger(), Visitor(reader.app, "of-another-cluster")):
        assert "set-cookie" not in (await visitor.get("/")).headers
    await world.here.edit({"reader": {"tokens": {"browser": None}}})
    for path in ("/", "/acme/hidden", "/acme/absent"):
        assert re.match(
            r'gitquorum="";.* Max-Age=0; Path=/;', (await reader.get(path)).headers["set-cookie"]
        )
    assert (await reader.post("/-/sign-in", {"token": world.viewers["owner"].token})).status == 303
    assert (await reader.get("/acme/hidden")).status == 200


async def test_revoking_a_permission_immediately_hides_cached_pages(world: SiteWithViewers) -> None:
    reader = world.viewers["reader"]
    tags = {
        path: (await reader.get(path)).headers["etag"]
        for path in ("/acme/hidden/log", "/acme/hidden/raw/main:README.md")
    }
    assert [(await reader.get(path, If_None_Match=tag)).status for path, tag in tags.items()] == [
        304,
        304,
    ]
    await world.here.edit({"acme/hidden": {"grants": None}})
    assert [(await reader.get(path, If_None_Match=tag)).status for path, tag in tags.items()] == [
        404,
        404,
    ]


async def test_a_page_is_withheld_if_permission_is_revoked_during_rendering(
    world: SiteWithViewers,
) -> None:
    workers = world.here.workers[A]
    run = workers.run

    async def slowly(*given):  # type: ignore[no-untyped-def]
        await world.here.edit({"acme/hidden": {"grants": None}})
        return await run(*given)

    workers.run = slowly  # type: ignore[method-assign]
    assert (await world.viewers["reader"].get("/acme/hidden")).status == 404


async def test_a_reused_name_shows_no_content_of_the_deleted_repository(
    world: SiteWithViewers,
) -> None:
    here = world.here
    boss = world.viewers["boss"]
    commit = re.search(r"/commit/(\w{40})", (await boss.get("/acme/hidden")).body.decode())[1]
    paths = [f"/acme/hidden/{page}/{commit}:README.md" for page in ("files", "raw", "raw")]
    assert [(await boss.get(path)).status for path in paths] == [200] * 3
    await here.service.names.delete(RepositoryName.parse("acme/hidden"), by=OPERATOR, key=None)
    await here.create("acme/hidden", public=True)
    for path in paths:
        answer = await here.stranger().get(path)
        assert answer.status == 404
        assert SECRET.encode() not in answer.body


async def test_tokens_are_accepted_for_downloads_but_not_for_pages(world: SiteWithViewers) -> None:
    app = world.here.apps[A]
    bearer = {"Authorization": f"Bearer {world.viewers['reader'].token}"}
    assert (
        await ask(app, "GET", "/acme/hidden/raw/main:README.md", headers=bearer)
    ).body == SECRET.encode()
    assert (
        await ask(
            app, "GET", "/acme/public/raw/main:README.md", headers={"Authorization": "Bearer x"}
        )
    ).status == 401
    assert (await world.here.stranger().get("/acme/hidden", **bearer)).status == 404
    assert (await ask(app, "GET", "/acme/public")).json["type"] == "/problems/no-such-path", (
        "no browser: as before"
    )


async def test_a_partitioned_node_eventually_admits_only_operators(tmp_path: Path) -> None:
    async with site(tmp_path, (A, B, C), access_max_age_s=6.0) as here:
        viewers = (await populate(here)).viewers
        assert "majority" not in await viewers["reader"].reads("/acme/hidden")
        await here.service.access.try_refresh()
        here.cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        assert "This node cannot reach a majority" in await viewers["reader"].reads("/acme/hidden")
        while here.service.access.known:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        paths = [
            "/",
            *(
                f"/{name}{path}"
                for name in ("acme/public", "acme/hidden", "acme/absent")
                for path in OF_A_REPOSITORY
            ),
        ]
        for answer in await asyncio.gather(
            *(viewers[role].get(path) for role in ROLES if role != "operator" for path in paths)
        ):
            assert answer.status == 503
            assert re.fullmatch(
                r".*no majority for \d+ s and cannot check permissions.*gitquorum open.*",
                words(answer),
            )
        assert (await viewers["stranger"].get("/-/sign-in")).status == 200
        for role in "stranger", "reader":
            assert "Disaster recovery" in await viewers[role].reads("/-/help/docs/run/recovery.md")
        image = await ask(here.apps[A], "GET", "/-/help/docs/images/push.png")
        assert image.headers["content-type"] == "image/png"
        assert (await viewers["stranger"].get("/-/help/docs/../pyproject.toml")).status == 404
        assert SECRET in await viewers["operator"].reads("/acme/hidden")
        here.cluster.network.cut = set()


async def test_an_open_cluster_is_labeled_as_open_and_checks_the_host_header(
    tmp_path: Path,
) -> None:
    async with site(tmp_path, access="open") as here:
        await here.create("acme/web", {"a": "a\n"})
        assert (
            "Authentication is off: anyone who can reach this port has full access"
            in await here.stranger().reads("/acme/web/blame/main:a")
        )
        assert (await here.stranger().get("/acme/web", Host="evil.example")).status == 421

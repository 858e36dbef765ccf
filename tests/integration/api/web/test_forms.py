"""Tests how each form that changes state handles cross-origin posts, resubmission, concurrent
changes and stolen cookies."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from html import unescape
from pathlib import Path
from typing import Any

import pytest

from node.protocol.model.names import RepositoryName
from node.records.access.credentials import operators
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import HOST, Visitor, WebSite, site, words

SETTINGS = "/ada/web/settings"
TARGET = "https://ci.example.org"
KEY = "0" * 32
NEW = {"key": KEY, "owner": "ada", "name": "shop", "about": "The shop", "branch": "trunk"}
TOKEN = {"do": "make", "name": "laptop", "may": "read", "days": "30"}


@dataclass
class SignedInSite:
    site: WebSite
    ada: Visitor

    @property
    def records(self) -> Any:
        return self.site.service.access.state

    async def register(self, name: str) -> Any:
        return await self.site.service.reads.read(
            RepositoryName.parse(name), Consistency.LINEARIZABLE
        )

    async def versions(self) -> dict[str, int]:
        await self.register(str(ACCESS_REPOSITORY))
        return {
            each.name: each.position.version
            for each in await self.site.service.directory.repositories("", 100)
        }

    def sure(self, fields: dict[str, str]) -> dict[str, str]:
        return {**fields, "sure": "yes", "token": self.ada.token}


@dataclass
class Form:
    path: str
    fields: dict[str, str]
    done: Callable[[Any], bool]
    """Checks that the form changed the access records as expected.
    ``all_done`` also checks the branches."""
    twice: tuple[int, int] = (303, 303)


FORMS = {
    "new": Form("/-/new", NEW, lambda records: records.repository("ada/shop").about == "The shop"),
    "make": Form(
        "/-/account",
        TOKEN,
        lambda records: records.user("ada").tokens["laptop"].may == "read",
        (201, 409),
    ),
    "revoke": Form(
        "/-/account",
        {"do": "revoke", "name": "old"},
        lambda records: "old" not in records.user("ada").tokens,
    ),
    "topics": Form(
        SETTINGS,
        {"do": "topics", "topics": "go"},
        lambda records: records.repository("ada/web").topics == ("go",),
    ),
    "about": Form(
        SETTINGS,
        {"do": "about", "about": "Front"},
        lambda records: records.repository("ada/web").about == "Front",
    ),
    "branch": Form(SETTINGS, {"do": "branch", "branch": "next"}, lambda records: True),
    "protect": Form(
        SETTINGS,
        {"do": "protect", "pattern": "release/*", "push": "ada, admin"},
        lambda records: (
            records.repository("ada/web").protect["refs/heads/release/*"].push == ("ada", "admin")
        ),
    ),
    "unprotect": Form(
        SETTINGS,
        {"do": "unprotect", "pattern": "refs/heads/qa"},
        lambda records: "refs/heads/qa" not in records.repository("ada/web").protect,
    ),
    "hook": Form(
        SETTINGS, {"do": "hook", "name": "ci"}, lambda records: not records.hooks, (303, 404)
    ),
}


async def furnished(here: WebSite) -> SignedInSite:
    ada = await here.account("ada")
    await here.service.edits.create_token(OPERATOR, TokenRequest("ada", "old", "all", None, False))
    await here.create("ada/web", {"a": "a"}, protect={"refs/heads/qa": {"push": ["admin"]}})
    await here.commit("ada/web", {"b": "b"}, branch="next")
    await here.service.hooks.add(Credential.of(ada.token), "ci", f"{TARGET}/secret-path", ["ada/*"])
    await here.service.access.try_refresh()
    return SignedInSite(here, ada)


@pytest.fixture
async def world(tmp_path: Path, unpaced_queries: None) -> AsyncIterator[SignedInSite]:
    async with site(tmp_path, hook_targets=(TARGET,)) as here:
        yield await furnished(here)


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[SignedInSite]:
    async with site(tmp_path, (A, B, C), hook_targets=(TARGET,)) as here:
        yield await furnished(here)


async def all_done(world: SignedInSite) -> None:
    await world.site.service.access.try_refresh()
    assert [name for name, form in FORMS.items() if not form.done(world.records)] == []
    assert (await world.register("ada/web")).head == "refs/heads/next"
    assert (await world.register("ada/shop")).head == "refs/heads/trunk"


async def test_forms_are_refused_from_other_origins_and_unauthorized_users(
    world: SignedInSite,
) -> None:
    bob = await world.site.account("bob")
    reader = await world.site.account("ada", may="write", token="weak")
    before = await world.versions()
    for name, form in FORMS.items():
        for origin in ("http://127.0.0.1:3002", "https://evil.example", "null", None):
            assert (
                await world.ada.post(form.path, world.sure(form.fields), origin)
            ).status == 403, (name, origin)
        for other in (world.site.stranger(), reader, *([bob] if form.path != "/-/account" else [])):
            answer = await other.post(
                form.path, {**form.fields, "sure": "yes", "token": other.token}
            )
            assert answer.status in (401, 403, 404), name
    assert (await world.ada.post("/-/sign-out", {}, "http://127.0.0.1:3002")).status == 403
    assert await world.versions() == before
    for form in FORMS.values():
        assert (await world.ada.post(form.path, world.sure(form.fields))).status == form.twice[0]
    await all_done(world)


@pytest.mark.long
@pytest.mark.parametrize("second", [A, B])
async def test_a_form_sent_twice_concurrently_is_applied_once(
    three: SignedInSite, second: Any
) -> None:
    visitors = three.ada, Visitor(three.site.apps[second], three.ada.cookie)
    before = await three.versions()
    for name, form in FORMS.items():
        answers = await asyncio.gather(
            *(each.post(form.path, three.sure(form.fields)) for each in visitors)
        )
        assert tuple(sorted(answer.status for answer in answers)) == form.twice, (
            name,
            [*map(words, answers)],
        )
    await all_done(three)
    after = await three.versions()
    assert after["ada/shop"] == 1
    assert after[str(ACCESS_REPOSITORY)] - before[str(ACCESS_REPOSITORY)] == len(FORMS)


@pytest.mark.long
async def test_a_form_preserves_concurrent_changes_to_the_same_record(three: SignedInSite) -> None:
    other = three.site.cluster[B].service
    for name, form in FORMS.items():
        patch = {"ada/web": {"protect": {f"refs/heads/{name}": {}}}}
        answer, *_ = await asyncio.gather(
            three.ada.post(form.path, three.sure(form.fields)),
            other.edits.edit(OPERATOR, patch),
            other.edits.create_token(OPERATOR, TokenRequest("ada", name, "read", None, False)),
        )
        assert answer.status == form.twice[0], (name, words(answer))
    await all_done(three)
    rules = three.records.repository("ada/web").protect
    assert {f"refs/heads/{name}" for name in FORMS} <= rules.keys()
    assert FORMS.keys() <= three.records.user("ada").tokens.keys()


async def test_a_stolen_cookie_cannot_widen_access(world: SignedInSite) -> None:
    thief = await world.site.account("eve")
    weak = await world.site.account("ada", may="read", token="weak")
    before = await world.versions()
    loosen = Form(SETTINGS, {"do": "protect", "pattern": "HEAD", "force": "write"}, bool)
    for form in (FORMS["make"], FORMS["branch"], FORMS["unprotect"], loosen):
        for token in (
            "",
            thief.token,
            weak.token,
            world.ada.cookie,
            Credential.of(world.ada.token).sha256,
        ):
            answer = await world.ada.post(form.path, {**form.fields, "sure": "yes", "token": token})
            assert answer.status == 403
            assert "not the token ada/browser" in words(answer)
            assert not token or token.encode() not in answer.body
        await world.ada.post(form.path, form.fields)
    assert (await world.ada.post(SETTINGS, {"do": "protect", "pattern": "qa"})).status == 303
    assert await world.versions() == before


async def test_irreversible_actions_ask_for_confirmation(world: SignedInSite) -> None:
    before = await world.versions()
    for name, said in (("revoke", "Revoke old?"), ("hook", "Remove the webhook ci?")):
        assert said in words(await world.ada.post(FORMS[name].path, FORMS[name].fields))
    assert await world.versions() == before


async def test_a_new_token_works_and_is_shown_once(world: SignedInSite) -> None:
    answer = await world.ada.post("/-/account", world.sure(TOKEN))
    (secret,) = set(re.findall(r"gqt_[\w-]+", answer.body.decode()))
    assert answer.headers["cache-control"] == "no-store"
    assert "gqt_" not in await world.ada.reads("/-/account")
    reader = world.site.stranger()
    await reader.post("/-/sign-in", {"token": secret})
    said = await reader.reads("/-/account")
    assert "laptop this session" in said
    assert "browser" not in said
    assert "New token" not in said
    assert "may only read" in await reader.reads("/-/new", 403)
    assert b'"filled" href="/-/new' not in (await reader.get("/")).body
    assert b'"filled" href="/-/new' in (await world.ada.get("/")).body
    assert (
        await reader.post("/-/account", {"do": "revoke", "name": "laptop", "sure": "yes"})
    ).status == 303
    assert not reader.cookie


async def test_a_refused_form_is_shown_again_with_the_users_input(world: SignedInSite) -> None:
    before = await world.versions()
    for path, fields, typed, said in (
        ("/-/new", NEW, {"name": '"><b>'}, "must be 1 to 100 letters"),
        ("/-/new", NEW, {"name": "WEB"}, "ada/WEB exists already"),
        ("/-/new", NEW, {"branch": "a..b"}, "Not done"),
        ("/-/new", NEW, {"about": "x" * 351}, "at most 350 characters"),
        ("/-/account", TOKEN, {"name": "old"}, "you already have a token named old"),
        ("/-/account", TOKEN, {"name": "?!"}, "the name needs a letter"),
        (SETTINGS, {"do": "about"}, {"about": "x" * 351}, "at most 350 characters"),
        (SETTINGS, {"do": "protect"}, {"pattern": "a**b"}, "invalid pattern"),
        (
            SETTINGS,
            {"do": "protect", "pattern": "a"},
            {"push": "nobdy"},
            "no such account or group",
        ),
    ):
        answer = await world.ada.post(path, world.sure(fields | typed))
        values = [unescape(each) for each in re.findall(r'value="([^"]*)"', answer.body.decode())]
        assert answer.status in (409, 422), words(answer)
        assert said in words(answer), words(answer)
        assert {*typed.values()} <= {*values}
        assert world.ada.token not in values
    assert "not a branch" in words(
        await world.ada.post(SETTINGS, world.sure({"do": "branch", "branch": "gone"}))
    )
    assert await world.versions() == before


async def test_resubmitting_the_create_form_fails_if_the_repository_was_deleted(
    world: SignedInSite,
) -> None:
    await world.ada.post("/-/new", NEW)
    await world.site.service.names.delete(RepositoryName.parse("ada/shop"), by=OPERATOR, key=None)
    answer = await world.ada.post("/-/new", NEW)
    assert answer.status == 409
    assert "was then deleted" in words(answer)
    assert KEY.encode() not in answer.body


@pytest.mark.long
async def test_an_unknown_outcome_is_reported_and_the_form_can_be_resubmitted(
    tmp_path: Path,
) -> None:
    async with site(tmp_path, (A, B, C), prepare_timeout_s=2.0) as here:
        ada = await here.account("ada")
        network = here.cluster.network
        usual = network.rule
        lost = []

        def rule(sender: Any, to: Any, message: Any) -> float | None:
            is_about_shop = getattr(message, "repository", None) == "ada/shop"
            if is_about_shop and (lost or type(message).__name__ == "Prepare"):
                lost.append(message)
                return None
            return usual(sender, to, message)

        network.rule = rule
        answer = await ada.post("/-/new", NEW)
        network.rule = usual
        assert answer.status == 202, words(answer)
        assert "The outcome is unknown" in words(answer), words(answer)
        assert lost, words(answer)
        (link,) = re.findall(
            r'href="(/-/push/[\w.-]+\?repo=ada/shop&amp;base=0)"', answer.body.decode()
        )
        assert "ada/shop" in await ada.reads(unescape(link))
        assert KEY.encode() in answer.body
        async with asyncio.timeout(60):
            while (answer := await ada.post("/-/new", NEW)).status != 303:
                assert answer.status in (202, 503), words(answer)
        assert (
            await here.service.reads.read(
                RepositoryName.parse("ada/shop"), Consistency.LINEARIZABLE
            )
        ).position.version == 1


async def test_settings_show_permissions_and_webhook_status(world: SignedInSite) -> None:
    await world.site.edit(
        {"bob": {"kind": "user"}, "qa": {"kind": "group", "members": {"bob": "read"}}}
    )
    await world.site.edit({"ada/web": {"grants": {"qa": "write"}}})
    world.site.cluster.receiver.status = lambda posted: 502
    await world.site.commit("ada/web", {"c": "c"})
    async with asyncio.timeout(30):
        while "answered 502" not in (said := await world.ada.reads(SETTINGS)):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    for line in (
        "ada admin owner",
        "bob write member of qa",
        "qa push: admin · force: admin",
        "1 event pending, the oldest",
    ):
        assert line in said
    assert b"secret-path" not in (await world.ada.get(SETTINGS)).body


async def test_the_account_page_supports_operator_and_repository_tokens(
    world: SignedInSite,
) -> None:
    def word() -> str:
        now_s = world.site.cluster[A].clock.wall_ms() // 1000
        return operators.secret(
            "gitquorum", A, now_s, world.site.cluster.signers[A].sign, operators.PAGE
        )

    operator = world.site.stranger()
    ci = world.site.stranger()
    made = await world.site.service.edits.create_token(
        OPERATOR, TokenRequest("ada/web", "ci", "write", None, False)
    )
    await operator.post("/-/sign-in", {"token": word()})
    await ci.post("/-/sign-in", {"token": made.secret})
    assert "An operator has no account" in await operator.reads("/-/account")
    assert "token ci of the repository ada/web" in await ci.reads("/-/account")
    assert "It cannot create repositories" in await ci.reads("/-/new", 403)
    for visitor, token in ((operator, word()), (ci, made.secret)):
        assert (await visitor.post("/-/account", {**TOKEN, "token": token})).status == 403
    fields = world.sure(FORMS["branch"].fields)
    assert (await operator.post(SETTINGS, fields)).status == 403
    assert (
        await operator.post(SETTINGS, {**fields, "token": f"http://{HOST}/-/sign-in#{word()}"})
    ).status == 303


async def test_an_open_cluster_offers_only_the_settings_it_supports(tmp_path: Path) -> None:
    async with site(tmp_path, access="open") as here:
        visitor = here.stranger()
        assert "no accounts or tokens" in await visitor.reads("/-/account")
        assert "Description" not in await visitor.reads("/-/new")
        answer = await visitor.post("/-/new", {**NEW, "name": "web"})
        assert answer.headers["location"] == "/ada/web"
        await here.commit("ada/web", {"a": "a"})
        await here.commit("ada/web", {"a": "a"}, branch="next")
        assert (
            await visitor.post(SETTINGS, FORMS["branch"].fields, "http://127.0.0.1:3002")
        ).status == 403
        assert (await visitor.post(SETTINGS, FORMS["branch"].fields)).status == 303
        assert (
            await here.service.reads.read(RepositoryName.parse("ada/web"), Consistency.LOCAL)
        ).head == "refs/heads/next"
        assert "does not have this setting" in words(
            await visitor.post(SETTINGS, FORMS["about"].fields)
        )

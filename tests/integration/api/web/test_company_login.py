"""Company login in the browser, against a fake issuer that checks PKCE, the redirect URI and the
client's secret."""

import re
import tomllib
from html import unescape
from pathlib import Path

import pytest

from node.cli.deploy.local.settings_file import settings_toml
from node.config import Issuer
from node.protocol.model.names import RepositoryName
from node.records.access.credentials import sessions
from node.records.access.records import RecordRefused
from node.service.access import code_flow
from node.service.read.reads import Consistency
from node.service.sign_in import sign_ins
from tests.support.fakes.issuer import other_key
from tests.support.in_process.company import GROUPS, PUBLIC, SECRET, world
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import words

pytestmark = pytest.mark.usefixtures("unpaced_queries")


async def test_a_sign_in_starts_on_one_node_and_ends_on_another(tmp_path: Path) -> None:
    async with world(tmp_path, (A, B, C), client_secret=SECRET) as it:
        browser = it.browser()
        page = await browser.send("/git/-/sign-in?next=/bob%3Fq%3Da%2526b")
        (link,) = re.findall(r'href="([^"]*)">Sign in with', page.body.decode())
        callback = await browser.callback(unescape(link))
        assert callback.startswith(f"{PUBLIC}/-/sign-in/corp/callback?")
        assert (await browser.send(callback)).headers["location"] == "/git/bob?q=a%26b"
        assert [await browser.account() for _ in range(3)] == ["bob"] * 3
        answer = await browser.sign_in("/git/-/sign-in/corp?next=//elsewhere.invalid")
        assert answer.headers["location"] == "/git/"
        assert (await browser.send("/git/-/sign-in/ci")).status == 404
        await it.here.edit({"bob": {"links": None}})
        await it.here.cluster[B].service.access.refresh()
        await it.here.cluster[C].service.access.refresh()
        assert await browser.account() == ""


async def test_signing_out_ends_a_copy_of_the_cookie(tmp_path: Path) -> None:
    async with world(tmp_path) as it:
        browser = it.browser()
        await browser.sign_in()
        copy = it.browser()
        copy.cookies = dict(browser.cookies)
        assert await copy.account() == "bob"
        await browser.send("/git/-/sign-out", {"do": ""})
        assert await copy.account() == ""
        await browser.sign_in()
        assert await browser.account() == "bob"


async def test_a_sign_in_callback_works_only_once_and_only_in_the_original_browser(
    tmp_path: Path,
) -> None:
    async with world(tmp_path) as it:
        browser = it.browser()
        other = it.browser()
        callback = await browser.callback()
        assert "not started in" in words(await other.send(callback))
        own_state = (await other.callback()).partition("&")[2]
        assert "does not belong" in words(await other.send(callback))
        assert "(invalid_grant)" in words(
            await other.send(f"{callback.partition('&')[0]}&{own_state}")
        )
        callback = await browser.callback()
        assert "come from corp" in words(
            await browser.send(f"{callback}&iss=https://elsewhere.invalid")
        )
        assert "(access_denied)" in words(await browser.send(f"{callback}&error=access_denied"))
        assert await browser.account() == ""
        assert await other.account() == ""
        attempt = dict(browser.cookies)
        assert (await browser.send(callback)).status == 303
        other.cookies = attempt
        assert "(invalid_grant)" in words(await other.send(callback))
        callback = await other.callback()
        it.here.cluster[A].clock.ahead_ms = (sessions.ATTEMPT_S + 5) * 1000
        assert "has expired" in words(await other.send(callback))
        assert await browser.account() == "bob"
        it.here.cluster[A].clock.ahead_ms = (sessions.LOGIN_S + 5) * 1000
        assert await browser.account() == ""


async def test_a_sign_in_is_refused_for_an_invalid_id_token_or_an_unusable_account(
    tmp_path: Path,
) -> None:
    async with world(tmp_path) as it:
        for claims, said in (
            ({"nonce": "other"}, "for another sign-in"),
            ({"nonce": None}, "for another sign-in"),
            ({"aud": ["web", "other"], "azp": "other"}, "for another sign-in"),
            ({"aud": "gitquorum"}, "not valid for this cluster"),
            ({"iss": f"{it.corp.url}/ci"}, "not valid for this cluster"),
            ({"key": other_key(), "algorithm": "ES256"}, "not valid for this cluster"),
            ({"iat": 1, "exp": 2}, "has expired"),
            (
                {"sub": "new one", "preferred_username": "carol", "groups": ["Staff"]},
                "user link NAME corp 'new one'",
            ),
        ):
            assert said in await it.refusal(**claims)
        assert list(it.here.service.access.state.records) == ["bob"]
        await it.here.edit({"bob": {"disabled": True}})
        assert "the account bob is disabled" in await it.refusal()


async def test_an_issuer_error_does_not_reveal_the_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world(tmp_path, client_secret=SECRET) as it:
        it.corp.methods = ["client_secret_post"]
        assert (await it.browser().sign_in()).status == 303
        it.corp.client = "web", "rotated"
        assert "(invalid_client): ask an operator" in await it.refusal()
        assert SECRET not in repr(it.here.cluster.config(A))
        monkeypatch.setattr(code_flow, "REDEEM_S", 0)
        assert "no answer in time" in await it.refusal(503)
    monkeypatch.setattr(sign_ins, "REDEEMING_MAX", 0)
    async with world(tmp_path / "busy") as it:
        assert "sign-ins are in progress" in await it.refusal(503)
    async with world(tmp_path / "down") as it:
        it.corp.keys = []
        assert "settings of corp" in words(await it.browser().send("/git/-/sign-in/corp"))


async def test_a_first_sign_in_creates_an_account_unless_the_name_is_taken(tmp_path: Path) -> None:
    async with world(tmp_path, create_accounts=True, groups=GROUPS) as it:
        await it.here.edit(
            {
                "ada": {"kind": "user", "admin": True},
                "qa": {"kind": "group"},
                "gone": {"kind": "user"},
            }
        )
        await it.here.edit({"gone": None})
        await it.here.create("orphan/web")
        await it.here.create("bob/old")
        names = it.here.service.names
        access = it.here.service.access
        await names.set_trash_days(7, by=OPERATOR)
        await names.rename(
            RepositoryName.parse("bob/old"), RepositoryName.new("moved/old"), by=OPERATOR
        )
        await names.delete(
            await access.resolve(RepositoryName.parse("moved/old"), OPERATOR), by=OPERATOR, key=None
        )
        assert [(key, each.name) for key, each in await names.trash(OPERATOR, "", 2)] == [
            ("bob/old", "moved/old")
        ]
        it.corp.user_info = {"sub": "new"}
        before = dict(it.here.service.access.state.records)
        for name in (
            "ada",
            "Ada@example.org",
            "bob",
            "qa",
            "gone",
            "orphan",
            "moved",
            "acme",
            "admin",
            "git",
        ):
            assert re.search(
                r"the name \w+ is taken: .* user link",
                await it.refusal(sub="new", preferred_username=name),
            )
        for name in (None, "two words", 7):
            assert "no valid account name" in await it.refusal(sub="new", preferred_username=name)
        assert it.here.service.access.state.records == before
        browser = it.browser()
        for name in ("Carol@example.org", "renamed"):
            await browser.sign_in(sub="new", preferred_username=name, groups=["Staff"])
            assert await browser.account() == "carol"
            assert it.roles("carol") == {"acme": "read"}
        page = await it.here.service.access_log.page(
            0, 100, Consistency.LINEARIZABLE, 0, client="ada"
        )
        last = page.changes[-1]
        assert last.name in ("carol", "acme")
        assert last.actor == "operator/sign-in-corp"
        await it.here.edit({"carol": {"admin": True}})
        unlink = {"do": "unlink", "issuer": "corp", "sure": "yes"}
        assert "confirm with corp first" in words(
            await browser.send("/git/-/admin/accounts/bob", unlink)
        )


async def test_a_sign_in_creates_no_group_whose_name_owns_repositories(tmp_path: Path) -> None:
    async with world(tmp_path, groups=GROUPS) as it:
        await it.here.create("acme/secret")
        browser = it.browser()
        await browser.sign_in(groups=["Web team"])
        assert await browser.account() == "bob"
        assert it.roles("bob") == {"web": "admin"}

        await it.here.service.edits.apply(OPERATOR, {"acme": {"kind": "group"}}, reuse_name=True)
        await browser.sign_in(groups=["Web team"])
        assert it.roles("bob") == {"acme": "write", "web": "admin"}


async def test_a_sign_in_updates_only_the_groups_configured_for_the_issuer(tmp_path: Path) -> None:
    async with world(tmp_path, groups={**GROUPS, "Mistake": {"ada": "admin"}}) as it:
        await it.here.edit(
            {"ada": {"kind": "user"}, "qa": {"kind": "group", "members": {"bob": "read"}}}
        )
        for claim, roles in (
            (["Web team", "Staff", "Mistake", "qa"], {"acme": "write", "web": "admin"}),
            ("Staff", {"acme": "read"}),
            ([], {}),
        ):
            assert (await it.browser().sign_in(groups=claim)).status == 303
            assert it.roles("bob") == {"qa": "read", **roles}
        it.corp.user_info = {"sub": "00u1", "groups": ["Staff"]}
        await it.browser().sign_in()
        for it.corp.user_info in (None, {"sub": "other"}):
            assert "could not complete" in await it.refusal(503)
        assert it.roles("bob") == {"qa": "read", "acme": "read"}
        it.corp.user_info = {"sub": "00u1"}
        await it.browser().sign_in()
        await it.here.edit({"bob": {"disabled": True}})
        assert "is disabled" in await it.refusal(groups=["Staff"])
        assert "user link" in await it.refusal(
            sub="new", preferred_username="carol", groups=["Staff"]
        )
        assert it.roles("bob") == {"qa": "read"}
        assert it.here.service.access.state.members("acme") == {}


async def test_a_company_login_user_signs_in_again_to_confirm_an_action(tmp_path: Path) -> None:
    async with world(tmp_path) as it:
        await it.here.edit({"eve": {"kind": "user", "links": {"corp": "00u2"}}})
        bob = it.browser()
        eve = it.browser()
        form = {"do": "make", "name": "laptop", "may": "write", "days": "7", "token": ""}
        await bob.sign_in()
        await eve.sign_in(sub="00u2")
        (link,) = re.findall(
            r'href="([^"]*)" target="_blank"', (await bob.send("/git/-/account")).body.decode()
        )
        assert "prompt=login" in (await bob.send(link)).headers["location"]
        assert "nothing was confirmed" in words(await bob.sign_in(link, sub="00u2"))
        assert "Confirmed" in words(await eve.sign_in(link, sub="00u2"))
        bob.cookies["gitquorum-confirmed"] = eve.cookies["gitquorum-confirmed"]
        assert "confirm with corp first" in words(await bob.send("/git/-/account", form))
        await bob.sign_in(link)
        assert (await bob.send("/git/-/account", form)).status == 201
        await eve.send("/git/-/sign-out", {"do": ""})
        await eve.sign_in(sub="00u2")
        assert (await eve.send("/git/-/account", form)).status == 403
        it.here.cluster[A].clock.ahead_ms = (sessions.CONFIRMATION_S + 5) * 1000
        assert (await bob.send("/git/-/account", {**form, "name": "late"})).status == 403


async def test_a_pasted_jwt_is_accepted_until_it_expires(tmp_path: Path) -> None:
    async with world(tmp_path) as it:
        await it.here.create("bob/web", jobs={"deploy": {"issuer": "corp", "sub": "job"}})
        browser = it.browser()
        form = {"do": "make", "name": "laptop", "may": "write", "days": "7"}
        for claims, said in (
            ({"sub": "job"}, "belongs to a CI job"),
            ({"sub": "new"}, "user link"),
            ({"exp": 2}, "expired"),
        ):
            jwt = it.corp.signs(**{**browser.times(), **claims})
            assert said in words(await browser.send("/git/-/sign-in", {"token": jwt}))
        jwt = it.corp.signs(**browser.times(600))
        assert (await browser.send("/git/-/sign-in", {"token": jwt})).status == 303
        assert (await browser.send("/git/-/account", {**form, "token": ""})).status == 403
        assert (await browser.send("/git/-/account", {**form, "token": jwt})).status == 201
        it.here.cluster[A].clock.ahead_ms = 700_000
        assert await browser.account() == ""


def test_issuer_options_are_validated() -> None:
    plain = {"name": "corp", "url": "https://login.example.org", "audience": "gitquorum"}
    for options, said in (
        ({"create_accounts": True}, "needs client_id"),
        ({"graph_url": "http://graph.example.org/v1.0"}, "must be an https:// URL"),
        ({"graph_url": "https://graph.example.org"}, "with a version"),
        ({"claim_origins": ["https://claims.example.org/groups"]}, "must have the form"),
        ({"client_id": "web", "scopes": "profile"}, "must include openid"),
        ({"client_id": "web", "groups": {"Staff": {"admin": "read"}}}, "is reserved"),
        ({"client_id": "web", "groups": {"Staff": {"Acme": "read"}}}, "lower case"),
    ):
        with pytest.raises(ValueError, match=said):
            Issuer(**plain, **options)
    settings = {
        "issuers": [{**plain, "client_id": "web", "client_secret": SECRET, "groups": GROUPS}]
    }
    assert tomllib.loads(settings_toml(settings, "a test")) == settings


async def test_a_sign_in_follows_renames_that_the_configuration_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The renames stay unfinished.
    monkeypatch.setattr("node.service.repositories.owner_renames.WORK_S", 0.0)
    async with world(tmp_path, groups={**GROUPS, "Planned": {"later": "admin"}}) as it:
        browser = it.browser()
        rename = it.here.service.owners.rename
        await browser.sign_in(groups=["Web team"])
        with pytest.raises(RecordRefused, match="group to later"):
            await rename("acme", "later", by=OPERATOR)
        await rename("acme", "firm", by=OPERATOR)
        assert not (await rename("bob", "rob", by=OPERATOR)).finished
        assert await browser.account() == "rob"
        await browser.sign_in(groups=["Staff"])
        assert it.roles("rob") == {"firm": "read"}

"""Sign-in, the session cookie, and origin checks on forms."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.protocol.features import Feature
from node.protocol.model.times import Now
from node.records.access.credentials import operators, sessions
from node.records.access.rules import Credential
from tests.support.asgi import ask
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import HOST, Visitor, WebSite, site, words


@pytest.fixture
async def here(tmp_path: Path) -> AsyncIterator[WebSite]:
    async with site(tmp_path) as made:
        yield made


def word(here: WebSite, to: str = operators.PAGE, age_s: int = 0) -> str:
    return operators.secret(
        "gitquorum",
        A,
        here.cluster[A].clock.wall_ms() // 1000 - age_s,
        here.cluster.signers[A].sign,
        to,
    )


async def signed_in(visitor: Visitor) -> bool:
    return b"/-/account" in (await visitor.get("/")).body


async def test_a_session_works_on_every_node_while_its_token_is_valid(tmp_path: Path) -> None:
    async with site(tmp_path, (A, B, C)) as here:
        ada = await here.account("ada")
        elsewhere = Visitor(here.apps[C], ada.cookie)
        assert ada.token not in ada.cookie
        assert await signed_in(elsewhere)
        await here.edit({"ada": {"tokens": {"browser": None}}})
        await here.cluster[C].service.access.try_refresh()
        assert not await signed_in(elsewhere)


async def test_the_cookie_cannot_be_used_by_scripts_git_or_the_rest_api(here: WebSite) -> None:
    ada = await here.account("ada", admin=True)
    await here.create("ada/secret")
    given = (await here.stranger().post("/-/sign-in", {"token": ada.token})).headers["set-cookie"]
    assert {"HttpOnly", "SameSite=lax", "Path=/", f"Max-Age={30 * 86400}"} <= set(given.split("; "))
    for path in ("/repos/ada/secret", "/ada/secret.git/info/refs?service=git-upload-pack"):
        assert (await ada.get(path)).status == 401
    assert (
        await ask(
            ada.app, "GET", "/repos/ada/secret", headers={"Authorization": f"Bearer {ada.cookie}"}
        )
    ).status == 401
    assert not await signed_in(Visitor(ada.app, ada.token))


async def test_the_cookie_has_the_secure_flag_if_the_public_url_uses_https(tmp_path: Path) -> None:
    async with site(tmp_path, public_url="https://git.example.org") as here:
        fields = {"token": word(here)}
        assert (
            await here.stranger().post("/-/sign-in", fields, "http://git.example.org")
        ).status == 403
        assert (
            "Secure"
            in (
                await here.stranger().post("/-/sign-in", fields, "https://git.example.org")
            ).headers["set-cookie"]
        )


async def test_signing_out_or_in_again_ends_a_copy_of_the_cookie(here: WebSite) -> None:
    ada = await here.account("ada")
    first = Visitor(ada.app, ada.cookie)
    await ada.post("/-/sign-in", {"token": ada.token})
    second = Visitor(ada.app, ada.cookie)
    assert not await signed_in(first)
    assert await signed_in(second)

    assert (await ada.post("/-/sign-out", {})).status == 303
    assert not ada.cookie
    assert not await signed_in(second)
    assert (await second.post("/-/sign-out", {})).status == 303


async def test_a_sign_out_that_fails_says_so_and_keeps_the_cookie(tmp_path: Path) -> None:
    async with site(tmp_path, (A, B)) as here:
        ada = await here.account("ada")
        here.cluster.network.down.add(B)
        answer = await ada.post("/-/sign-out", {})
        assert answer.status == 503
        assert "Not signed out" in words(answer)
        assert ada.cookie


async def test_below_its_level_a_sign_out_says_that_a_copy_still_works(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Feature.SIGN_OUTS, "level", 99)
    ada = await here.account("ada")
    assert "A copy of this browser's cookie still works" in words(await ada.post("/-/sign-out", {}))
    assert not ada.cookie


@pytest.mark.parametrize(
    "origin",
    [None, "null", "http://127.0.0.1:3002", "http://evil.example", f"http://{HOST}.evil.example"],
)
async def test_a_form_from_another_origin_is_refused(here: WebSite, origin: str | None) -> None:
    visitor = here.stranger()
    assert (await visitor.post("/-/sign-in", {"token": word(here)}, origin)).status == 403
    assert not visitor.cookie


async def test_sign_in_redirects_only_to_this_server(here: WebSite) -> None:
    back = {"/a/b?q=1": "/a/b?q=1"} | dict.fromkeys(
        ("//evil", "/\\evil", "/\t/evil", "https://evil", "", "/-/sign-out"), "/"
    )
    for given, wanted in back.items():
        assert (
            await here.stranger().post("/-/sign-in", {"token": word(here), "next": given})
        ).headers["location"] == wanted
    assert (
        b'value="/a/b"'
        in (await here.stranger().get("/-/sign-in", Referer=f"http://{HOST}/a/b")).body
    )
    assert (
        b'value="/"'
        in (await here.stranger().get("/-/sign-in", Referer="http://evil.example/a/b")).body
    )


async def test_a_wrong_token_is_rejected_and_never_echoed(here: WebSite) -> None:
    answer = await here.stranger().post("/-/sign-in", {"token": "gqt_wrong"})
    assert answer.status == 422
    assert b"unknown or was revoked" in answer.body
    assert b"gqt_wrong" not in answer.body


async def test_an_operator_secret_is_valid_for_a_minute_and_only_for_the_web_ui(
    here: WebSite,
) -> None:
    for secret, status in (
        (word(here, age_s=50), 303),
        (word(here, age_s=70), 422),
        (word(here, A), 422),
        (word(here, ""), 422),
    ):
        assert (await here.stranger().post("/-/sign-in", {"token": secret})).status == status
    assert (
        await ask(here.apps[A], "GET", "/access", headers={"Authorization": f"Bearer {word(here)}"})
    ).status == 401


async def test_an_expired_or_altered_cookie_is_treated_as_anonymous(here: WebSite) -> None:
    signer = here.cluster.signers[A]
    for by, lasts_s in ((Credential("a" * 64), 30 * 86400), (Credential(operator=A), 3600)):
        cookie = sessions.begin(by, "gitquorum", A, 1000, signer.sign)
        assert (
            sessions.credential(
                cookie, "gitquorum", Now.exactly(1000 * (1000 + lasts_s)), signer.verify
            )
            == by
        )
        assert (
            sessions.credential(
                cookie, "gitquorum", Now.exactly(1000 * (1001 + lasts_s)), signer.verify
            )
            == Credential()
        )
        assert (
            sessions.credential(cookie, "another", Now.exactly(1_000_000), signer.verify)
            == Credential()
        )
        changed = [
            cookie[:at] + ("A" if cookie[at] != "A" else "B") + cookie[at + 1 :]
            for at in range(len(cookie) - 1)
        ]
        for each in (*changed, "", "ü", "=", cookie * 10):
            assert (
                sessions.credential(each, "gitquorum", Now.exactly(1_000_000), signer.verify)
                == Credential()
            )

"""How an account gets an address, and how its owner stops mail."""

import asyncio
import json
import re
from urllib.parse import parse_qs, urlsplit

import pytest

from node.common.ports.mail import ACCEPTED, REJECTED, MailReception
from node.config import Issuer
from node.protocol.model.names import RepositoryName
from node.records.access import mail_edits, mail_limit
from node.records.access.mail import UNSUBSCRIBE_S, unsubscribe_url
from node.records.pulls.muting import has_muted, key_of
from node.service.read.reads import Consistency
from tests.integration.api.web.pull_helpers import PULL, browser
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.company import world
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import HOST, site, words
from tests.support.in_process.terminal import terminal
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

ADDRESS = "bob.b@example.net"
ACCOUNT = "/-/account"
ONE_CLICK = (
    b'--x\r\nContent-Disposition: form-data; name="List-Unsubscribe"\r\n\r\nOne-Click\r\n--x--\r\n'
)


class MailServer:
    def __init__(self, here):
        self.mails = []
        self.status = ACCEPTED
        self.confirms = asyncio.Event()
        self.confirms.set()
        for node in here.apps:
            here.cluster[node].service.hooks.mailer._server = self

    async def send(self, message, recipient):
        self.mails.append((recipient, message))
        await self.confirms.wait()
        return MailReception(self.status, "smtp.internal has answered")

    async def close(self):
        pass

    @property
    def link(self):
        """The path and the query of the link in the last mail."""
        return re.search(r"/-/confirm-email\S+", self.mails[-1][1].get_content())[0]


def ask_for(visitor, email=ADDRESS):
    fields = {"do": "email", "email": email, "sure": "yes", "token": visitor.token}
    return visitor.post(ACCOUNT, fields)


async def user(here, name="bob"):
    await here.service.access.refresh()
    return here.service.access.state.user(name)


def link_for(here, key="", account="bob", address=ADDRESS, age_s=0):
    return unsubscribe_url(
        account,
        address,
        key,
        site_url="",
        cluster=here.cluster.config(A).cluster,
        node=A,
        now_s=here.cluster[A].clock.wall_ms() // 1000 - age_s,
        sign=here.cluster.signers[A].sign,
    )


async def first_pull(here):
    register = await here.service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
    return (await here.service.pulls.reader.get(register, 1)).pull


async def test_the_owner_confirms_an_address_once_through_any_node(tmp_path):
    async with site(tmp_path, (A, B, C), mail_from="git@example.org") as here:
        server = MailServer(here)
        bob = await here.account("bob")
        eve = await here.account("eve")
        limited = await here.account("bob", may="write", token="ci")

        assert (await ask_for(limited)).status == 403
        assert (await ask_for(bob, "bob")).status == 422
        unproven = await bob.post(ACCOUNT, {"do": "email", "email": ADDRESS, "sure": "yes"})
        assert unproven.status == 403
        assert not server.mails

        await ask_for(bob, "typo@example.net")
        replaced = server.link
        assert (await ask_for(bob)).status == 303
        assert server.mails[-1][0] == ADDRESS
        assert f"To confirm {ADDRESS}" in await bob.reads(ACCOUNT)

        bob.app = here.apps[B]
        assert ADDRESS in await bob.reads(server.link)
        for visitor, link, status in (
            (here.stranger(), server.link, 401),
            (limited, server.link, 403),
            (eve, server.link, 410),
            (bob, replaced, 410),
        ):
            assert ADDRESS not in await visitor.reads(link, status)
            assert (await visitor.post(link, {"do": "confirm"})).status == status
        assert (await user(here)).email == (await user(here, "eve")).email == ""

        bob.app = here.apps[C]
        assert (await bob.post(server.link, {"do": "confirm"})).status == 303
        assert (await user(here)).email == ADDRESS
        assert (await bob.post(ACCOUNT, {"do": "unemail", "sure": "yes"})).status == 303
        assert (await bob.post(server.link, {"do": "confirm"})).status == 410
        assert (await user(here)).email == ""

        for number in range(2, mail_edits.CONFIRMATIONS_MAX):
            bob.app = here.apps[(A, B, C)[number % 3]]
            assert (await ask_for(bob)).status == 303
        assert (await ask_for(bob)).status == 429
        assert len(server.mails) == mail_edits.CONFIRMATIONS_MAX


async def test_a_link_needs_a_mail_server_and_expires(tmp_path):
    async with site(tmp_path, mail_from="git@example.org") as here:
        bob = await here.account("bob")
        assert "sends no mail" in await bob.reads(ACCOUNT)
        assert "set smtp_url" in words(await ask_for(bob))

        server = MailServer(here)
        server.status = REJECTED
        refused = await ask_for(bob)
        assert refused.status == 503
        assert "smtp.internal" not in words(refused)
        assert "To confirm" not in words(refused)

        server.status = ACCEPTED
        await ask_for(bob)
        await bob.reads(server.link)
        here.cluster[A].clock.ahead_ms = 1000 * (mail_edits.CONFIRMATION_S + 60)
        await asyncio.sleep(0.1)  # the node caches the time
        assert (await bob.post(server.link, {"do": "confirm"})).status == 410


async def test_a_link_works_although_the_mail_server_was_slow_to_confirm_it(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.delivery.mail.mailer.CLIENT_WAIT_S", 0.01)
    async with site(tmp_path, mail_from="git@example.org") as here:
        bob = await here.account("bob")
        server = MailServer(here)
        server.confirms.clear()
        assert "the mail server is slow" in words(await ask_for(bob)).lower()
        assert (await bob.post(server.link, {"do": "confirm"})).status == 303


async def test_an_unsubscribe_link_only_stops_the_mail_to_its_address(tmp_path):
    async with site(tmp_path, (A, B, C)) as here:
        bob = await here.account("bob")
        await here.edit({"bob": {"email": ADDRESS}})
        key = "0123456789abcdef"
        link = link_for(here, key)
        token = link.partition("=")[2]
        stranger = here.stranger(B)

        assert ADDRESS not in await stranger.reads(link)
        for invalid in (
            link[:-8] + "A" * 8,
            link_for(here, address="former@example.net"),
            link_for(here, account="nobody"),
            link_for(here, age_s=UNSUBSCRIBE_S + 60),
            f"/-/unsubscribe?token={bob.cookie}",
        ):
            assert (await stranger.post(invalid, {"do": "off"}, None)).status == 410
        assert (await stranger.get(ACCOUNT, Cookie=f"gitquorum={token}")).status == 401
        as_token = await ask(
            here.apps[A], "GET", "/whoami", headers={"Authorization": f"Bearer {token}"}
        )
        assert as_token.status == 401
        assert (await stranger.post(ACCOUNT, {"do": "mail"}, None)).status == 403
        assert not (await user(here)).mail_off

        assert "is muted" in words(await stranger.post(link, {"do": "mute"}))
        assert ((await user(here)).muted, (await user(here)).mail_off) == ((key,), False)

        headers = {"Host": HOST, "Content-Type": "multipart/form-data; boundary=x"}
        for _ in range(2):
            assert (await ask(here.apps[C], "POST", link, ONE_CLICK, headers)).status == 200
            assert (await user(here)).mail_off
        await stranger.post(link, {"do": "mail", "to": "on"})
        assert "Mail is off" in await bob.reads(ACCOUNT)
        await bob.post(ACCOUNT, {"do": "mail", "to": "on"})
        assert not (await user(here)).mail_off


async def test_an_account_cannot_change_its_choices_in_a_loop(tmp_path, monkeypatch):
    monkeypatch.setattr(mail_limit, "CHOICES_MAX", 2)
    monkeypatch.setattr(mail_limit, "HOUR_MS", 10**15)  # no hour ends during the test
    async with team(tmp_path) as t:
        await t.propose("topic")
        await t.site.edit({"bob": {"email": ADDRESS}})
        bob = await browser(t, "bob")
        for action in ("mute", "mute", "unmute"):
            assert (await bob.post(f"{PULL}/mute", {"do": action})).status == 303

        assert "2 times an hour" in words(await bob.post(f"{PULL}/mute", {"do": "mute"}))
        assert (await bob.post(ACCOUNT, {"do": "mail", "to": "off"})).status == 422
        await t.bob("PATCH", "/access", {"bob": {"muted": ["0" * 16]}}, 422)
        await t.ada("PATCH", "/access", {"ada": {"mail_off": True}}, 200)
        assert "Mail is off" in words(await bob.post(link_for(t.site), {"do": "off"}))

        monkeypatch.setattr(mail_limit, "HOUR_MS", 1)
        assert (await bob.post(ACCOUNT, {"do": "mail", "to": "on"})).status == 303


async def test_nobody_else_sees_an_address_or_who_has_muted(tmp_path):
    async with team(tmp_path, mail_from="git@example.org") as t:
        here = t.site
        MailServer(here)
        await t.propose("topic")
        await here.edit({"bob": {"email": ADDRESS}})
        bob = await browser(t, "bob")
        limited = await here.account("bob", may="write", token="ci")
        pull = await first_pull(here)
        version = (await t.ada("GET", f"/repos/{WEB}")).json["version"]

        assert (await limited.post(f"{PULL}/mute", {"do": "mute"})).status == 403
        assert "Mute" not in await limited.reads(PULL)
        assert "Mute" in await bob.reads(PULL)
        for action in ("mute", "unmute", "mute", "mute"):
            assert (await bob.post(f"{PULL}/mute", {"do": action})).status == 303
            assert has_muted(here.service.access.state, "bob", pull) is (action == "mute")
        assert "Unmute" in await bob.reads(PULL)
        assert (await t.ada("GET", f"/repos/{WEB}")).json["version"] == version

        await t.land(1)
        assert has_muted(here.service.access.state, "bob", await first_pull(here))
        ada = await browser(t, "ada")
        pages = ("/bob", PULL, f"/{WEB}/commit/main", f"/{WEB}/settings", "/-/admin/log")
        pages += ("/-/admin/accounts/bob", "/gitquorum/access", ACCOUNT)
        calls = ("/access", "/access?name=bob", "/access/log", f"/repos/{WEB}/access", "/whoami")
        calls += ("/api/v3/users/bob", "/api/v3/user", f"/api/v3/repos/{WEB}/collaborators")
        calls += (f"/api/v3/repos/{WEB}/pulls/1", f"/api/v3/repos/{WEB}/commits/main")
        calls += ("/gitquorum/access.git/info/refs?service=git-upload-pack",)

        async def seen_by(visitor, token):
            headers = {"Authorization": f"Bearer {token}"}
            answers = [await visitor.get(path) for path in pages]
            answers += [await ask(visitor.app, "GET", path, headers=headers) for path in calls]
            text = b"".join(each.body for each in answers).decode()
            return {each for each in (ADDRESS, key_of(pull), "muted_count") if each in text}

        assert await seen_by(ada, t.tokens["ada"]) == set()
        assert await seen_by(limited, limited.token) == set()
        assert len(await seen_by(bob, t.tokens["bob"])) == 3


async def test_an_admin_sets_an_address_by_command_or_on_the_page(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        for line in ("user add bob --email bob", "user edit root --email ''", "user edit root"):
            await shell.run(line, code=2)
        assert await user(here) is None
        token = json.loads((await shell.run(f"user add bob --email {ADDRESS} --json")).out)["token"]
        await shell.run("user add bob --email other@example.net", code=1)
        assert ADDRESS in (await shell.run("user list")).out

        own = await shell.run("user edit bob --email x@example.net", token=token, code=1)
        assert ACCOUNT in own.err
        patch = {"bob": {"email": "x@example.net"}}
        assert (await shell.rest("PATCH", "/access", patch, token=token)).status == 403
        await shell.run("user edit bob --no-email", token=token)
        assert f"email: {ADDRESS} → none" in (await shell.run("access log bob")).out

        boss = await here.account("boss", admin=True)
        fields = {"do": "email", "email": ADDRESS, "sure": "yes", "token": boss.token}
        assert (await boss.post("/-/admin/accounts/bob", fields)).status == 303
        assert ADDRESS in await boss.reads("/-/admin/accounts/bob")


async def test_a_sign_in_takes_only_an_address_that_the_issuer_vouches_for(tmp_path):
    async with world(tmp_path, scopes="openid email") as it:

        async def address_after(**claims):
            assert (await it.browser().sign_in(**claims)).status == 303
            return (await user(it.here)).email

        for verdict in ({}, {"email_verified": False}, {"email_verified": "false"}):
            assert await address_after(email=ADDRESS, **verdict) == ""
        assert await address_after(email="Bob <b@example.net>", email_verified=True) == ""
        it.corp.user_info = {"sub": "00u1", "email_verified": True}
        assert await address_after(email=ADDRESS) == ""

        it.corp.user_info["email"] = "a@example.net"
        assert await address_after() == "a@example.net"
        assert await address_after(email=ADDRESS, email_verified=True) == ADDRESS
        await it.here.edit({"bob": {"email": "own@example.net"}})
        assert await address_after(email=ADDRESS, email_verified=True) == "own@example.net"


async def test_without_mail_a_sign_in_neither_asks_for_an_address_nor_stores_one(tmp_path):
    async with world(tmp_path) as it:
        sent = await it.browser().send("/git/-/sign-in/corp")
        assert parse_qs(urlsplit(sent.headers["location"]).query)["scope"] == ["openid profile"]
        await it.browser().sign_in(email=ADDRESS, email_verified=True)
        assert (await user(it.here)).email == ""


async def test_with_mail_only_the_default_scopes_are_extended(tmp_path):
    issuers = tuple(
        Issuer(name=name, url=f"https://{name}.invalid", audience="git", client_id="web", **scopes)
        for name, scopes in (("usual", {}), ("strict", {"scopes": "openid"}))
    )
    mail = {"smtp_url": "smtp://mail.invalid", "mail_from": "git@example.org"}
    async with site(tmp_path, issuers=issuers, **mail) as here:
        offered = here.service.sign_ins.issuers.values()
        assert [each.scopes for each in offered] == ["openid profile email", "openid"]

"""Tests short-lived tokens, and tokens and keys that are restricted to certain refs."""

import asyncio
import json

import pytest

from node.protocol.model.change import RefUpdate
from node.protocol.model.refs import Ref
from node.records.access.credentials.expiry import warning
from node.records.access.protection.protect import refused
from node.records.access.records import RecordRefused
from node.records.access.rules import Credential, Right, Ruling, identify
from node.service.records.access_edits import TokenRequest
from tests.support.asgi import ask
from tests.support.in_process.runtime import MAIN, A, oid, simulated
from tests.support.in_process.ssh_listener import WEB, ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import NOW, access, shows, tokens
from tests.support.values.lfs import file_of
from tests.support.values.ssh import need, new_key
from tests.unit.service.delivery.hook_cluster import BOB, HookCluster


def job(name="job", *, may=None, rotate=False, **limits):
    return TokenRequest("bob", name, may, None, rotate, **limits)


@simulated
async def test_sessions_and_tickets_expire_together_with_their_short_lived_token():
    async with HookCluster() as world:
        by = Credential.of((await world.service.edits.create_token(BOB, job(minutes=1))).secret)
        here = world.service.access
        ticket = await here.credential(here.ticket(by, "bob/web", Right.WRITE), tickets=True)
        shown = by, ticket, here.session(here.begin_session(by))
        assert not warning(await here.require(by, Right.WRITE, "bob/web"), here.now)
        for wait_s, ruling in ((58, Ruling.ALLOWED), (2.1, Ruling.UNIDENTIFIED)):
            await asyncio.sleep(wait_s)
            for box in world.boxes.values():
                assert {
                    (await box.service.access.decide(each, Right.WRITE, "bob/web")).answer
                    for each in shown
                } == {ruling}
        await world.service.edits.create_token(BOB, job("next", minutes=1))
        await here.try_refresh()
        assert {"job", "next"} & here.state.user("bob").tokens.keys() == {"next"}


@simulated
async def test_rotating_a_token_keeps_its_limits():
    async with HookCluster() as world:
        old = (await world.service.edits.create_token(BOB, job(minutes=5, refs=(MAIN,)))).token
        with pytest.raises(RecordRefused, match="specify minutes or days"):
            await world.service.edits.create_token(BOB, job(rotate=True, default_lifetime=True))
        assert (
            await world.service.edits.create_token(BOB, job(rotate=True, minutes=9))
        ).token.refs == (MAIN,)
        await world.service.access.try_refresh()
        assert world.service.access.state.user("bob").tokens["job~"] == old


def test_a_token_restricted_to_tags_cannot_shadow_a_branch():
    world = access(
        {
            "bob": {
                "kind": "user",
                "tokens": {"t": tokens("bob", "write")["write"] | {"refs": ["refs/tags/*"]}},
            }
        }
    )
    updates = [RefUpdate(f"refs/tags/{name}", oid(0), oid(2)) for name in ("main", "v1")]
    found = refused(
        world,
        identify(world, shows("bob-write"), NOW),
        "bob/web",
        MAIN,
        updates,
        {MAIN: Ref(oid(1))},
    )
    assert list(found.anyway) == ["refs/tags/main"]


@pytest.mark.slow
async def test_a_ref_restriction_is_enforced_in_every_interface(tmp_path, capsys):
    need("ssh")
    async with ssh_site(tmp_path) as here, terminal(here.site, capsys) as shell:
        token = (await shell.run("token create job --minutes 30 --refs 'bot/*' --refs exact")).out
        (tmp_path / "bot.pub").write_text(new_key(tmp_path / "bot"))
        await shell.run(f"key add {tmp_path}/bot.pub --refs 'bot/*'")
        await here.site.commit(WEB, {"a": "a"}, branch="topic", onto=here.tip)
        assert (await shell.rest("GET", "/whoami", token=token)).body["refs"] == [
            "refs/heads/bot/*",
            "refs/heads/exact",
        ]

        outside = (
            "topic:main",
            ":topic",
            "topic:botany",
            "topic:exactly",
            "topic:refs/tags/bot/x",
            "topic:refs/bot/x",
        )
        for way, url in (("http", shell.remote(WEB, token)), ("ssh", here.url)):
            ran = await here.git(
                "push",
                url,
                f"topic:bot/{way}",
                *outside,
                key="bot",
                cwd=here.site.client(WEB),
                ok=False,
            )
            assert ran.err.count("which is limited to refs/heads/bot/*") == len(outside), ran

        for method, path, body, status in (
            (
                "POST",
                f"/repos/{WEB}/restore-ref",
                {"ref": "refs/heads/exact", "to": here.tip, "expected": None},
                200,
            ),
            (
                "POST",
                f"/repos/{WEB}/restore-ref",
                {"ref": "refs/heads/rest", "to": here.tip, "expected": None},
                409,
            ),
            ("PATCH", f"/repos/{WEB}", {"head": "refs/heads/bot/http"}, 403),
            ("POST", "/repos", {"repo_id": "root/new"}, 403),
            ("POST", "/tokens", {"for": "root", "name": "free"}, 403),
            ("POST", "/tokens", {"for": "root", "name": "job", "rotate": True, "days": 9}, 403),
            ("PATCH", "/access", {"root": {"tokens": {"job": {"refs": None}}}}, 403),
            (
                "PATCH",
                "/access",
                {"root": {"keys": {"free": {"key": new_key(tmp_path / "free")}}}},
                403,
            ),
        ):
            assert (await shell.rest(method, path, body, token=token)).status == status, (
                path,
                body,
            )

        browser = here.site.stranger()
        await browser.post("/-/sign-in", {"token": token})
        page = await browser.reads("/-/account")
        assert "read and push to refs/heads/bot/*, refs/heads/exact" in page
        new = {"do": "make", "name": "free", "may": "write", "days": "7", "token": token}
        assert (await browser.post("/-/account", new)).status == 403
        restored = await browser.post(
            f"/{WEB}/restore", {"ref": "refs/heads/page", "to": here.tip, "expected": "0" * 40}
        )
        assert b"which is limited to" in restored.body

        async with here.connect("bot") as connection:
            ticket = json.loads(
                (await connection.run(f"git-lfs-authenticate {WEB}.git upload")).stdout
            )["header"]
        for shown in (ticket, {"Authorization": f"Bearer {token}"}):
            app = here.site.apps[A]
            lfs = f"/{WEB}.git/info/lfs"
            headers = {"Host": "localhost", "Content-Type": "application/vnd.git-lfs+json", **shown}
            assert (
                await ask(app, "PUT", f"{lfs}/objects/{file_of(b'logo').sha256}", b"logo", headers)
            ).status == 200
            assert (await ask(app, "POST", f"{lfs}/locks/verify", b"{}", headers)).status == 200
            assert (
                b"limited to some refs"
                in (await ask(app, "POST", f"{lfs}/locks", b'{"path": "a"}', headers)).body
            )

        listed = (await here.git("ls-remote", "--refs", shell.remote(WEB, token))).out.split()
        assert listed[1::2] == [
            f"refs/heads/{name}" for name in ("bot/http", "bot/ssh", "exact", "main", "topic")
        ]
        assert listed[listed.index(MAIN) - 1] == here.tip

        for bad in (
            {"minutes": 0},
            {"minutes": 5, "days": 1},
            {"minutes": 5, "may": "all"},
            {"refs": [MAIN], "may": "all"},
            {"refs": []},
            {"refs": ["refs/*/x"]},
        ):
            assert (
                await shell.rest("POST", "/tokens", {"for": "root", "name": "bad", **bad})
            ).status == 422, bad
        assert "write refs/heads/bot/* refs/heads/exact" in (await shell.run("token list")).out

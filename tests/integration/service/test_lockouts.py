"""Access ends when an admin disables an account, takes a role away or revokes everything, and
repeating a command keeps its limits."""

import io
import json
from datetime import timedelta

import pytest

from node.config import Issuer
from tests.support.in_process.credential_probes import Company
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group
from tests.support.values.ssh import public_line


@pytest.fixture
async def it(tmp_path, capsys):
    """Bob is an admin of ``acme/web``, and has created its token ``ci``."""
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        company = Company(web, shell)
        company.bob = (await web.account("bob")).token
        await web.account("eve")
        await web.edit({"acme": group(bob="admin")})
        await web.create("acme/web")
        company.ci = await company.secret("token create ci --repo acme/web", company.bob)
        yield company


@pytest.mark.long
async def test_the_command_the_api_and_the_page_refuse_until_the_admin_has_chosen(it):
    for line in "user disable bob --yes", "user remove bob --yes":
        refusal = (await it.run(line, code=2)).err
        assert "bob may still use the token ci of acme/web" in refusal
        assert " --revoke\n" in refusal
    for patch in {"disabled": True}, None:
        answer = await it.shell.rest("PATCH", "/access", {"bob": patch})
        assert answer.status == 422
    boss = await it.web.account("boss", admin=True)
    form = {"do": "disable", "sure": "yes"}
    page = words(await boss.post("/-/admin/accounts/bob", form))
    assert "choose between revoking and handing over" in page
    assert "bob may still use the token ci of acme/web" in page
    assert await it.works(it.bob)

    assert (await boss.post("/-/admin/accounts/bob", form | {"revoke": "yes"})).status == 303
    assert not await it.works(it.bob)
    await it.run("user enable bob")
    assert not await it.works(it.ci)


async def test_an_earlier_lockout_stops_the_token_until_it_is_handed_over(it):
    await it.shell.rest("PATCH", "/access?settle_later=true", {"bob": {"disabled": True}})
    assert not await it.works(it.ci)
    left = (await it.shell.rest("GET", "/-/departures")).body
    assert left["removed"] == []
    assert [each["name"] for each in left["disabled"]] == ["bob"]
    said = (await it.run("user disable bob --hand-over root")).out
    assert "bob may still use the token ci of acme/web" in said
    assert await it.works(it.ci)
    assert (await it.shell.rest("GET", "/-/departures")).body["disabled"] == []


async def test_a_successor_needs_the_role_that_a_token_has(it):
    await it.run("group set acme root admin")
    refusal = (await it.run("user disable bob --hand-over eve", code=2)).err
    assert "eve needs the role write in acme/web" in refusal
    await it.run("repo grant acme/web eve write")
    await it.run("user disable bob --hand-over eve")
    assert await it.works(it.ci)


async def test_revoking_reaches_what_was_created_with_a_token_of_the_person(it):
    await it.run("user edit bob --admin")
    first = await it.secret("user add bot --admin", it.bob)
    second = await it.secret("token create second --may all", first)
    third = await it.secret("token create third --repo acme/web", second)
    unrelated = await it.secret("token create other --user bot")
    refusal = (await it.run("user disable bob --revoke --yes", token=first, code=2)).err
    assert "gitquorum token rotate first --days 365" in refusal
    await it.run("user disable bob --revoke --yes")
    for token in first, second, third:
        assert not await it.works(token)
    assert await it.works(unrelated)


async def test_an_admin_whom_the_person_has_added_keeps_the_token_in_use(it):
    await it.run("user edit bob --admin")
    first = await it.secret("user add carol --admin", it.bob)
    laptop = await it.secret("token create laptop --may all", first)
    await it.run("user disable bob --revoke --yes", token=laptop)
    assert not await it.works(first)
    assert await it.works(laptop)


async def test_a_token_stops_with_the_role_of_its_maker_and_a_rotation_replaces_it(it):
    said = (await it.run("group set acme bob none")).err
    assert "the token ci of acme/web, which bob created" in said
    assert not await it.works(it.ci)
    assert "ci" not in (await it.run("repo access acme/web")).out.split()
    assert await it.works(await it.secret("token rotate ci --repo acme/web"))
    assert not await it.works(it.ci)


@pytest.mark.parametrize("whose", ["--user bob", "--everybody"])
async def test_all_means_every_kind_of_credential_wherever_it_is_kept(it, whose, monkeypatch):
    await it.web.edit({"bob": {"keys": {"laptop": {"key": public_line()}}}})
    await it.web.create("acme/old", keys={"deploy": {"key": public_line(), "by": "bob/browser"}})
    trashed = await it.secret("token create ci --repo acme/old", it.bob)
    for line in "repo trash --days 7", "repo delete acme/old --yes":
        await it.run(line)
    line = f"token revoke --all {whose}"
    monkeypatch.setattr("sys.stdin", io.StringIO())
    assert f"gitquorum {line} --yes" in (await it.run(line, code=2)).err
    await it.run(f"{line} --yes")

    rescuer = await it.web.account("rescuer", admin=True)
    await it.run("repo undelete acme/old", token=rescuer.token)
    for token in it.bob, it.ci, trashed:
        assert not await it.works(token)
    assert not (await it.record("bob")).keys
    assert not (await it.record("acme/old")).keys
    assert await it.works(it.shell.token) == (whose != "--everybody")


async def test_a_rotation_keeps_the_last_day_or_asks_for_a_lifetime(it):
    ends = (await it.json("token create month --repo acme/web --days 30"))["ends"]
    assert (await it.json("token rotate month --repo acme/web"))["ends"] == ends
    body = {"for": "acme/web", "name": "month", "rotate": True}
    assert (await it.shell.rest("POST", "/tokens", body)).body["ends"] == ends
    assert (await it.json("token rotate ci --repo acme/web"))["ends"] is None

    await it.run("token create short --repo acme/web --days 2")
    assert "--days" in (await it.run("token rotate short --repo acme/web", code=2)).err
    await it.run("token rotate short --repo acme/web --days 3")
    tokens = (await it.record("acme/web")).tokens
    assert tokens["short"].ends == tokens["month"].ends - timedelta(days=27)


async def test_adding_a_key_again_keeps_the_limits_that_are_not_given(it, tmp_path):
    file = tmp_path / "deploy.pub"
    file.write_text(public_line())
    add = f"key add {file} --repo acme/web"
    await it.run(f"{add} --days 2 --refs 'bot/*'")
    key = (await it.record("acme/web")).keys["deploy"]
    await it.run(add)
    assert (await it.record("acme/web")).keys["deploy"] == key
    await it.run(f"{add} --read")
    await it.run(f"{add} --days 3")
    later = (await it.record("acme/web")).keys["deploy"]
    assert later.may == "read"
    assert later.ends == key.ends + timedelta(days=1)


async def test_admitting_a_job_again_keeps_its_claims_and_its_scope(tmp_path, capsys):
    issuer = Issuer(name="corp", url="https://login.example.org", audience="git")
    async with site(tmp_path, issuers=(issuer,)) as web, terminal(web, capsys) as shell:
        await web.create("root/web")
        await shell.run("repo job root/web ci corp main --read --claim env=live")
        assert "false" in (await shell.run("repo job root/web ci corp main --json")).out
        (job,) = json.loads((await shell.run("repo job root/web --json")).out).values()
        assert job["claims"] == {"env": "live"}
        assert job["may"] == "read"


async def test_adding_a_collaborator_again_keeps_the_role(it):
    await it.run("repo grant acme/web eve read")
    assert (await it.shell.rest("PUT", "/api/v3/repos/acme/web/collaborators/eve", {})).ok
    assert (await it.record("acme/web")).grants == {"eve": "read"}

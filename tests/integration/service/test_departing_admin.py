"""The departure of the cluster admin who has added everybody locks nobody else out unawares."""

import asyncio
import io
import json
import re
from collections import namedtuple
from types import SimpleNamespace

import pytest

from node.cli.client.rest import acting_with
from node.cli.diagnose.doctor import leftovers
from node.records.catalog.backup_schedules import BUCKET_KEY, Plan
from tests.support.in_process.credential_probes import Company
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal

LOCKED_OUT = "may be locked out: carol, dan;"


@pytest.fixture
async def it(tmp_path, capsys, monkeypatch):
    """Ada has added the cluster admin Carol, and Dan."""
    monkeypatch.setattr("sys.stdin", io.StringIO())
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        company = Company(web, shell)
        company.ada = (await web.account("ada", admin=True)).token
        company.carol = await company.secret("user add carol --admin", company.ada)
        company.dan = await company.secret("user add dan", company.ada)
        yield company


def printed(text, start):
    """Returns the first command in a message that begins with these words."""
    return re.search(rf"gitquorum ({start}.*)", text)[1]


@pytest.mark.long
async def test_the_printed_commands_lock_her_out_and_say_who_else_is(it):
    refusal = (await it.run("user disable ada --yes", token=it.carol, code=2)).err
    assert LOCKED_OUT in refusal
    carol = await it.secret(printed(refusal, "token rotate"), it.carol)
    said = (await it.run(printed(refusal, "user disable"), token=carol)).out
    assert LOCKED_OUT in said.partition("ada is locked out")[2]
    for token in it.ada, it.carol, it.dan:
        assert not await it.works(token)
    remedy = printed(said, "token create").replace("NAME", "new").replace("ACCOUNT", "dan")
    assert await it.works(await it.secret(remedy, carol))


async def test_revoking_the_tokens_of_other_accounts_needs_consent(it):
    refused = await it.run("user disable ada --revoke", code=2)
    assert LOCKED_OUT in refused.out
    assert LOCKED_OUT in (await it.run("token revoke --all --user ada", code=2)).err
    assert await it.works(it.dan)
    boss = await it.web.account("boss", admin=True)
    assert LOCKED_OUT in words(await boss.post("/-/admin/accounts/ada", {"do": "disable"}))


@pytest.mark.parametrize("patch", [{"disabled": True}, None])
async def test_doctor_names_the_tokens_that_a_conversion_has_stopped(it, patch):
    async def problems():
        node = namedtuple("Node", "url")(it.shell.url)
        statuses = {node: {"ready": True}}
        with acting_with(SimpleNamespace(secret=lambda url: it.shell.token)):
            found = await asyncio.to_thread(leftovers.left_behind, statuses, every=False)
        return [each for each in found if each.state == "problem"]

    await it.shell.rest("PATCH", "/access?settle_later=true", {"ada": patch})
    assert not await it.works(it.dan)
    (problem,) = await problems()
    assert problem.detail.endswith("the token first of carol, the token first of dan")
    await it.run(printed(problem.fix, "user").partition(";")[0] + " --yes")
    assert await it.works(it.dan)
    assert await problems() == []


async def test_doctor_offers_no_command_that_locks_others_out(it):
    await it.shell.rest("PATCH", "/access?settle_later=true", {"ada": None})
    (left,) = (await it.shell.rest("GET", "/-/departures")).body["removed"]
    check = leftovers._check(left)
    assert "--yes" not in repr(check)
    assert "--dry-run --revoke" in check.fix


async def test_a_demotion_names_the_accounts_that_would_be_locked_out(it):
    assert LOCKED_OUT in (await it.run("user edit ada --no-admin", code=2)).err


async def test_only_the_demotion_of_the_last_admin_says_that_none_is_left(it):
    warning = "no cluster admin is left"
    for name in ("carol", "ada"):
        assert warning not in (await it.run(f"user edit {name} --no-admin --revoke --yes")).err
    assert warning in (await it.run("user edit root --no-admin --revoke --yes")).err


@pytest.mark.long
@pytest.mark.parametrize("choice", ["--revoke", "--hand-over root"])
async def test_a_schedule_that_an_admin_has_set_needs_a_choice(it, choice):
    backups = it.web.service.backups
    await backups.set("carol/first", Plan("s3://carols/git"), "")
    answer = await it.shell.rest("PATCH", "/access", {"carol": {"disabled": True}})
    assert answer.status == 422
    refusal = (await it.run("user disable carol --yes", code=2)).err
    assert "keep sending all code to s3://carols/git" in refusal
    assert "the backups to the bucket end" in refusal

    result = json.loads((await it.run(f"user disable carol {choice} --yes --json")).out)
    assert result["disabled"]
    await backups.refresh()
    makers = {key: each.by for key, each in backups.current.items()}
    assert makers == ({} if choice == "--revoke" else {BUCKET_KEY: "root"})


@pytest.mark.long
async def test_the_schedule_of_another_admin_stays(it):
    backups = it.web.service.backups
    await backups.set("ada/browser", Plan("s3://company/git"), "")
    await it.run("user disable carol --revoke --yes")
    await backups.refresh()
    assert backups.current[BUCKET_KEY].by == "ada"

"""An edit that depends on what it has read is redone or refused if another edit comes between the
read and the write."""

import asyncio
import json
import re

import pytest

from node.config import Issuer
from node.protocol.model.names import RepositoryName
from node.records.access.credentials.links import further_label
from node.records.access.credentials.tokens import sha256_of
from node.records.access.records import RecordRefused
from node.records.access.rules import AccessRefused, Credential
from node.service.records.access_edits import AccessEdits, TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import OPERATOR, A, B, InProcessCluster, simulated
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens
from tests.support.values.ssh import public_line

CORP = Issuer(name="corp", url="https://login.example.org", audience="gitquorum")
LABEL_B = further_label("corp", "B")
UNLINK_A = {"bob": {"links": {"corp": "B", LABEL_B: None}}}


@pytest.fixture
async def here(tmp_path):
    async with site(tmp_path, issuers=(CORP,)) as web:
        await web.edit({"bob": {"kind": "user", "links": {"corp": "A", LABEL_B: "B"}}})
        await web.edit({"acme": group(bob="write"), "qa": group(bob="write")})
        await web.create(WEB)
        yield web


@pytest.fixture
def overtake(here, monkeypatch):
    """Applies a patch just before the next edit that reaches the node.
    A test fails unless that has happened."""
    waiting = []
    change = AccessEdits.change

    async def overtaken(*arguments, **options):
        if waiting:
            await here.edit(waiting.pop())
        return await change(*arguments, **options)

    monkeypatch.setattr(AccessEdits, "change", overtaken)
    yield waiting.append
    assert not waiting


async def now(here, name):
    await here.service.access.refresh()
    return here.service.access.state.record(name)


@pytest.mark.long
async def test_the_commands_start_over(here, overtake, capsys, tmp_path):
    async with terminal(here, capsys) as shell:
        overtake(UNLINK_A)
        await shell.run("user unlink bob corp B")
        assert (await now(here, "bob")).links == {}

        overtake({"bob": {"links": {"corp": "A"}}})
        await shell.run("user link bob corp B --add")
        assert set((await now(here, "bob")).links.values()) == {"A", "B"}

        overtake(
            {WEB: {"jobs": {"ci": {"issuer": "corp", "sub": "other", "claims": {"env": "test"}}}}}
        )
        await shell.run(f"repo job {WEB} ci corp mine --claim team=web --yes")
        assert (await now(here, WEB)).jobs["ci"].claims == {"team": "web"}

        (tmp_path / "laptop.pub").write_text(public_line())
        overtake({"bob": {"keys": {"laptop": {"key": public_line()}}}})
        assert (
            "has a key laptop already"
            in (await shell.run(f"key add {tmp_path}/laptop.pub --user bob", code=1)).err
        )

        await shell.run(f"token create bot --repo {WEB} --refs 'bot/*'")
        overtake({WEB: {"tokens": {"bot": None}}})
        await shell.run(f"token rotate bot --repo {WEB}", code=3)
        assert (await now(here, WEB)).tokens == {}

        await shell.run(f"repo protect {WEB} main --status ci")
        overtake({WEB: {"protect": None}})
        await shell.run(f"repo protect {WEB} main --no-status", code=3)


def requiring(*statuses):
    return {WEB: {"protect": {"HEAD": {"statuses": statuses, "strict": True}}}}


@pytest.mark.long
async def test_a_command_keeps_or_names_what_a_second_admin_has_added(here, overtake, capsys):
    async with terminal(here, capsys) as shell:
        overtake(requiring("build"))
        await shell.run(f"repo protect {WEB} HEAD --add --status lint")
        assert (await now(here, WEB)).protect["HEAD"].statuses == ("build", "lint")

        overtake(requiring("lint", "scan"))
        said = await shell.run(f"repo protect {WEB} HEAD --status lint --yes")
        assert "stop requiring the status scan" in said.err

        job = {"issuer": "corp", "sub": "web", "claims": {"a": "1"}, "may": "read"}
        overtake({WEB: {"jobs": {"ci": job}}})
        await shell.run(f"repo job {WEB} ci corp web --add --claim b=2")
        stored = (await now(here, WEB)).jobs["ci"]
        assert stored.claims == {"a": "1", "b": "2"}
        assert stored.may == "read"

        overtake({"qa": {"members": {"bob": "admin"}}})
        assert "admin → read" in (await shell.run("group set qa bob read")).err


@pytest.mark.long
async def test_a_form_keeps_or_names_what_a_second_admin_has_added(here, overtake):
    root = await here.account("boss", admin=True)
    page = f"/{WEB}/settings"
    form = {"do": "protect", "pattern": "HEAD", "statuses": "lint"}

    async def confirm(question):
        hidden = re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', question.body.decode())
        return await root.post(page, dict(hidden, token=root.token))

    overtake(requiring("build"))
    await confirm(await root.post(page, form | {"add": "yes"}))
    rule = (await now(here, WEB)).protect["HEAD"]
    assert rule.statuses == ("build", "lint")
    assert rule.strict

    question = await root.post(page, form)
    assert "stop requiring the status build" in words(question)
    overtake(requiring("build", "scan"))
    question = await confirm(question)
    assert "stop requiring the status scan" in words(question)
    assert (await now(here, WEB)).protect["HEAD"].statuses == ("build", "scan")
    await confirm(question)
    assert (await now(here, WEB)).protect["HEAD"].statuses == ("lint",)

    overtake({WEB: {"topics": ["go"], "about": "Newer"}})
    await root.post(page, {"do": "topics", "shown": "", "topics": "web"})
    assert set((await now(here, WEB)).topics) == {"web", "go"}
    question = await root.post(page, {"do": "topics", "shown": "web go", "topics": "web"})
    assert "remove go from the topics" in words(question)
    question = await root.post(page, {"do": "about", "shown": "", "about": "Mine"})
    assert 'remove the description "Newer"' in words(question)


async def test_an_import_and_a_conditional_patch_are_refused(here, overtake, capsys, tmp_path):
    async with terminal(here, capsys) as shell:
        wanted = json.loads((await shell.run("access export")).out)
        del wanted["bob"]["links"][LABEL_B]
        (tmp_path / "access.json").write_text(json.dumps(wanted))
        overtake(UNLINK_A)
        assert (
            "run it again"
            in (await shell.run(f"access import {tmp_path}/access.json --yes", code=1)).err
        )
        await shell.run(f"access import {tmp_path}/access.json --yes")
        assert (await now(here, "bob")).links == {"corp": "A"}

    patch = {WEB: {"protect": {"HEAD": {"push": ["bob"]}}}}
    edits = here.service.edits
    basis = (await edits.apply(OPERATOR, patch, dry_run=True)).basis
    await here.edit({WEB: {"tokens": tokens("ci", "read"), "protect": {"refs/heads/other": {}}}})
    assert (await edits.apply(OPERATOR, patch, basis=basis)).outcome
    with pytest.raises(RecordRefused, match="since they were read"):
        await edits.apply(OPERATOR, patch, basis=basis)


@pytest.mark.long
async def test_the_pages_and_githubs_api_use_the_record_that_they_change(here, overtake):
    root = await here.account("boss", admin=True)
    page = "/-/admin/accounts/bob"
    sure = {"sure": "yes", "token": root.token}
    assert further_label("corp", "A").encode() in (await root.get(page)).body
    overtake(UNLINK_A)
    await root.post(page, {"do": "unlink", "issuer": further_label("corp", "A"), **sure})
    assert (await now(here, "bob")).links == {"corp": "B"}
    await root.post(page, {"do": "unlink", "issuer": LABEL_B, **sure})
    assert (await now(here, "bob")).links == {}

    overtake({"bob": {"links": {"corp": "A"}}})
    await root.post(page, {"do": "link", "issuer": "corp", "subject": "B", **sure})
    assert set((await now(here, "bob")).links.values()) == {"A", "B"}

    overtake({"bob": {"keys": {"laptop": {"key": public_line()}}}})
    assert (
        await root.post(page, {"do": "key", "name": "laptop", "key": public_line(), **sure})
    ).status == 409

    overtake({"qa": {"members": {"bob": None}}})
    await Api(here, token=root.token)(
        "PUT", "/api/v3/orgs/acme/teams/qa/memberships/bob", {"role": "member"}
    )
    assert (await now(here, "qa")).members == {"bob": "read"}


@simulated
async def test_two_nodes_cannot_link_one_login_to_two_accounts():
    async with InProcessCluster(access="tokens", issuers=(CORP,)) as cluster:
        await cluster[A].service.edits.edit(
            OPERATOR, {name: {"kind": "user"} for name in ("ada", "bob")}
        )
        await cluster.settle()
        links = (
            cluster[node].service.edits.edit(OPERATOR, {name: {"links": {"corp": "A"}}})
            for node, name in ((A, "ada"), (B, "bob"))
        )
        results = await asyncio.gather(*links, return_exceptions=True)
        assert sum(isinstance(each, RecordRefused) for each in results) == 1


async def test_an_add_that_loses_the_race_for_the_first_token_makes_no_admin(
    here, capsys, monkeypatch
):
    create = AccessEdits.create_token

    async def after_another_run(*arguments):
        await create(*arguments)
        return await create(*arguments)

    async with terminal(here, capsys) as shell:
        monkeypatch.setattr(AccessEdits, "create_token", after_another_run)
        await shell.run("user add eve --admin", code=1)
        assert not (await now(here, "eve")).admin


@pytest.mark.parametrize("lockout", [{"admin": False}, {"disabled": True}, {"tokens": None}, None])
@simulated
async def test_two_cluster_admins_cannot_lock_each_other_out_at_once(lockout):
    async with InProcessCluster(access="tokens") as cluster:
        admins = {
            name: {
                "kind": "user",
                "admin": True,
                "tokens": {"all": {"sha256": sha256_of(name), "may": "all"}},
            }
            for name in ("ada", "bob")
        }
        await cluster[A].service.edits.edit(OPERATOR, admins)
        await cluster.settle()
        edits = (
            cluster[node].service.edits.edit(Credential.of(caller), {other: lockout})
            for node, caller, other in ((A, "ada", "bob"), (B, "bob", "ada"))
        )
        results = await asyncio.gather(*edits, return_exceptions=True)
        assert sum(isinstance(each, AccessRefused) for each in results) == 1


async def test_an_edit_follows_a_repository_that_is_renamed_before_the_write(here, monkeypatch):
    change = AccessEdits.change
    new_names = ["acme/one", "acme/two"]

    async def overtaken(*arguments, **options):
        monkeypatch.setattr(AccessEdits, "change", change)
        name = await here.service.access.resolve(RepositoryName.parse(WEB), OPERATOR)
        await here.service.names.rename(name, RepositoryName.parse(new_names.pop(0)), by=OPERATOR)
        return await change(*arguments, **options)

    monkeypatch.setattr(AccessEdits, "change", overtaken)
    await here.service.edits.edit(OPERATOR, {WEB: {"grants": {"bob": "admin"}}})
    assert (await now(here, "acme/one")).grants == {"bob": "admin"}

    monkeypatch.setattr(AccessEdits, "change", overtaken)
    made = await here.service.edits.create_token(
        OPERATOR, TokenRequest(WEB, "ci", "read", None, rotate=False)
    )
    assert made.name == "acme/two/ci"

"""What a token, a login or the admin role has made ends with it, unless it is handed over."""

import asyncio
import io
import re
from collections import namedtuple
from functools import partial
from types import SimpleNamespace

import pytest

from node.cli.client.rest import acting_with
from node.cli.diagnose.doctor import leftovers
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.records.access.credentials.tokens import sha256_of
from node.records.access.rules import Credential
from node.records.catalog.backup_schedules import BUCKET_KEY, Plan
from node.service.records import settlement
from node.service.records.access_edits import TokenRequest
from tests.support.asgi import ask
from tests.support.in_process.credential_probes import Company
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal

TARGET = "https://ci.example.org"
ISSUER = {"name": "corp", "url": "https://login.example.org", "audience": "git"}
PUBLIC_KEY = "AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
JSON = {"Content-Type": "application/json"}
FIRST = {"bob": {"tokens": {"first": None}}}


@pytest.fixture
async def it(tmp_path, capsys, monkeypatch):
    """The cluster admin ``root`` has added Bob, who owns ``bob/web``."""
    monkeypatch.setattr("sys.stdin", io.StringIO())
    async with (
        site(tmp_path, hook_targets=[TARGET], issuers=[ISSUER]) as web,
        terminal(web, capsys) as shell,
    ):
        company = Company(web, shell)
        company.bob = await company.secret("user add bob")
        await web.create("bob/web")
        yield company


async def make(it, parent, holder, name, *, rotate=False):
    may = "write" if "/" in holder else "all"
    wish = TokenRequest(holder, name, may, None, rotate)
    return (await it.web.service.edits.create_token(Credential.of(parent), wish)).secret


async def working(it, *tokens):
    return [await it.works(token) for token in tokens]


def printed(text, end):
    """Returns the command in a message that ends in these words."""
    return re.search(rf"gitquorum (.*{end})", text)[1]


async def test_an_admins_revocation_ends_the_accounts_own_chain_without_a_choice(it):
    second = await make(it, it.bob, "bob", "second")
    third = await make(it, second, "bob", "third")
    other = await it.secret("token create other --user bob")
    said = await it.run("token revoke first --user bob")
    assert "the token third of bob, which was made with the token second of bob" in said.err
    assert await working(it, it.bob, second, third, other) == [False, False, False, True]


async def test_what_others_depend_on_needs_a_choice_and_the_printed_command_ends_it(it):
    second = await make(it, it.bob, "bob", "second")
    ci = await make(it, second, "bob/web", "ci")
    await it.run(f"hook add out {TARGET}/in --repos bob/web", token=second)
    refusal = (await it.run("token revoke first --user bob", code=2)).err
    assert (await it.shell.rest("PATCH", "/access", FIRST)).status == 422
    assert await working(it, it.bob, second, ci) == [True, True, True]

    await it.run(printed(refusal, "--revoke"))
    assert await working(it, it.bob, second, ci) == [False, False, False]
    assert await it.record("hook:out") is None


async def test_a_dry_run_lists_everything_and_changes_nothing(it):
    ci = await make(it, it.bob, "bob/web", "ci")
    await it.run(f"hook add out {TARGET}/in --repos bob/web", token=it.bob)
    shown = await it.json("token revoke first --user bob --dry-run")
    assert {each["record"] for each in shown["effects"]} == {"bob/web", "hook:out"}
    assert await working(it, it.bob, ci) == [True, True]


async def test_a_handover_keeps_things_working_and_settles_them_for_good(it):
    ci = await make(it, it.bob, "bob/web", "ci")
    await it.run(f"hook add out {TARGET}/in --repos bob/web", token=it.bob)
    await it.run("user add dan")
    refusal = (await it.run("token revoke first --user bob --hand-over dan", code=2)).err
    assert "dan needs the role" in refusal

    await it.run("token revoke first --user bob --hand-over root")
    assert await working(it, it.bob, ci) == [False, True]
    assert (await it.record("hook:out")).by == "root"
    assert (await it.json("token revoke first --user bob --dry-run"))["effects"] == []


async def test_rotation_does_not_hide_where_a_token_came_from(it):
    token = await make(it, it.bob, "bob", "second")
    for _ in range(3):
        token = await make(it, token, "bob", "second", rotate=True)
    await it.run("token revoke first --user bob")
    assert not await it.works(token)


async def test_revoking_a_token_ends_the_parent_that_it_has_rotated(it):
    second = await make(it, it.bob, "bob", "second")
    first = await make(it, second, "bob", "first", rotate=True)
    await it.run("token revoke second --user bob")
    assert not await it.works(first)


@pytest.mark.parametrize("option", ["", "--hand-over bob"])
async def test_revoking_the_middle_of_a_chain_does_not_hide_its_end(it, option):
    second = await make(it, it.bob, "bob", "second")
    third = await make(it, second, "bob", "third")
    await it.run(f"token revoke second {option}", token=third)
    assert await working(it, second, third) == [False, True]
    await it.run("token revoke first --user bob")
    assert not await it.works(third)


@pytest.mark.parametrize(
    "command",
    ["token revoke first --user ada", "user edit ada --no-admin", "user disable ada"],
)
async def test_a_parent_that_was_replaced_by_an_expired_token_does_not_hide_its_children(
    it, command
):
    ada = await it.secret("user add ada --admin")
    second = await make(it, ada, "bob", "second")
    third = await make(it, second, "bob", "third")
    create = partial(it.web.service.edits.create_token, Credential.of(third))
    for _ in range(2):
        await create(TokenRequest("bob", "second", "write", None, True, minutes=1))
    for node in it.web.cluster.nodes:
        it.web.cluster[node].clock.ahead_ms = 600_000
    await create(TokenRequest("bob", "removes-expired-tokens", "write", None, False))
    await it.run(f"{command} --revoke --yes")
    assert not await it.works(third)


async def test_an_expired_parent_does_not_hide_its_child_in_the_trash(it):
    ada = await it.secret("user add ada --admin")
    await it.run("repo create ada/spare")
    second = await make(it, ada, "ada", "second")
    await make(it, second, "ada/spare", "deploy")
    await it.run("repo trash --days 7")
    await it.run("repo delete ada/spare --yes")
    create = partial(it.web.service.edits.create_token, Credential.of(ada))
    for _ in range(2):
        await create(TokenRequest("ada", "second", "write", None, True, minutes=1))
    for node in it.web.cluster.nodes:
        it.web.cluster[node].clock.ahead_ms = 600_000
    await create(TokenRequest("ada", "removes-expired-tokens", "write", None, False))
    await it.run("token revoke first --user ada --revoke --yes")
    await it.run("repo undelete ada/spare")
    assert "deploy" not in it.web.service.access.state.repository("ada/spare").tokens


async def test_a_token_that_cannot_see_a_repositorys_tokens_is_not_told_that_there_are_none(it):
    ada = await it.secret("user add ada --admin")
    await it.run("repo create ada/spare")
    await make(it, ada, "ada/spare", "deploy")
    reader = await it.secret("token create audit --user ada --may read")
    printed = await it.run("token list --repo ada/spare", token=reader, code=1)
    assert "--may all" in printed.err


async def test_an_account_that_tidies_up_is_not_locked_out(it):
    laptop = await make(it, it.bob, "bob", "laptop")
    desktop = await make(it, it.bob, "bob", "desktop")
    await it.run("token revoke first", token=laptop, code=2)
    await it.run("token revoke first --hand-over root", token=laptop, code=2)
    await it.run("token revoke first --hand-over bob", token=laptop)
    assert await working(it, it.bob, laptop, desktop) == [False, True, True]


async def test_rotation_and_expiry_end_nothing(it):
    laptop = await make(it, it.bob, "bob", "laptop")
    rotated = await make(it, it.bob, "bob", "first", rotate=True)
    await it.web.edit({"bob": {"tokens": {"first~": {"ends": "2001-01-01"}}}})
    assert await working(it, it.bob, rotated, laptop) == [False, True, True]


async def test_revoking_a_replaced_token_keeps_its_successor(it):
    rotated = await make(it, it.bob, "bob", "first", rotate=True)
    await it.run("token revoke first~ --user bob")
    assert await working(it, it.bob, rotated) == [False, True]


async def test_repeating_a_revocation_ends_what_an_earlier_release_has_left(it):
    laptop = await make(it, it.bob, "bob", "laptop")
    await it.web.service.edits.apply(Credential.of(it.shell.token), FIRST, choice=None)
    assert await it.works(laptop)
    await it.run("token revoke first --user bob", code=2)
    await it.run("token revoke first --user bob --revoke --yes")
    assert not await it.works(laptop)


async def test_a_hook_without_a_recorded_parent_needs_a_choice(it):
    hook = {"kind": "hook", "url": f"{TARGET}/in", "repos": ["bob/web"], "by": "bob", "since": 1}
    await it.web.edit({"hook:old": hook | {"owned": True}})
    await it.run("token create reader --read", token=it.bob)
    await it.run("token revoke reader --user bob")
    refusal = (await it.run("token revoke first --user bob", code=2)).err
    assert "with a credential that was not recorded" in refusal


async def test_renames_and_the_trash_hide_nothing(it):
    ci = await make(it, it.bob, "bob/web", "ci")
    await it.run("user rename bob robert --yes")
    await it.run("repo delete robert/web --yes")
    await it.run("token revoke first --user robert")
    await it.run("repo undelete robert/web")
    assert not await it.works(ci)


async def test_more_than_one_write_can_hold_is_revoked_in_steps(it, monkeypatch):
    monkeypatch.setattr(settlement, "STEP_MAX", 40)
    second = await make(it, it.bob, "bob", "second")
    jobs = {
        f"job-{number}": {"sha256": sha256_of(f"gqt_{number}"), "by": "bob/second"}
        for number in range(130)
    }
    await it.web.edit({"bob/web": {"tokens": jobs}})
    assert (await it.shell.rest("PATCH", "/access?revoke=true", FIRST)).ok
    assert not (await it.record("bob/web")).tokens
    assert not await it.works(second)


async def test_a_token_that_is_created_during_the_revocation_ends_too(it, monkeypatch):
    step = settlement.Settlement.step
    late = []

    async def overtaken(self, access):
        tags = await step(self, access)
        if not late:
            late.append(await make(it, it.bob, "bob/web", "late"))
        return tags

    monkeypatch.setattr(settlement.Settlement, "step", overtaken)
    assert (await it.shell.rest("PATCH", "/access", FIRST)).ok
    assert await working(it, *late) == [False]


async def test_only_a_cluster_admin_can_claim_to_restore(it):
    await make(it, it.bob, "bob/web", "ci")
    visitor = it.web.stranger()
    headers = {"Authorization": f"Bearer {it.bob}", "Idempotency-Key": f"{RESTORE_KEY_PREFIX}1"}
    body = b'{"bob": {"tokens": {"first": null}}}'
    answer = await ask(visitor.app, "PATCH", "/access", body, headers | JSON)
    assert answer.status == 422


async def test_unlinking_a_login_ends_what_it_has_made(it):
    token = {"sha256": sha256_of("gqt_made"), "by": "bob/corp"}
    await it.web.edit({"bob": {"links": {"corp": "1"}, "tokens": {"made": token}}})
    await it.run("user link bob corp 2 --add")
    await it.run("user link bob corp 3 --yes", code=2)
    await it.run("user unlink bob corp", code=2)
    await it.run("user unlink bob corp --revoke --yes")
    assert await working(it, "gqt_made", it.bob) == [False, True]


async def test_revoking_all_credentials_needs_a_choice_for_hooks(it):
    await it.run(f"hook add out {TARGET}/in --repos bob/web", token=it.bob)
    await it.run("token revoke --all --user bob --yes", code=2)
    await it.run("token revoke --all --everybody --yes", code=2)
    await it.run("token revoke --all --everybody --yes --hand-over root")
    assert not await it.works(it.bob)
    assert (await it.record("hook:out")).by == "root"


@pytest.mark.parametrize("what", ["first", "--all"])
async def test_keys_and_ci_jobs_end_like_tokens(it, what):
    key = {"key": "ssh-ed25519 " + PUBLIC_KEY, "by": "bob/first"}
    job = {"issuer": "corp", "sub": "repo:bob/web", "by": "bob/first"}
    await it.web.edit({"bob/web": {"keys": {"deploy": key}, "jobs": {"build": job}}})
    said = (await it.run(f"token revoke {what} --user bob --revoke --yes")).err
    assert "gitquorum repo job bob/web build --off" in said
    settings = await it.record("bob/web")
    assert not settings.keys
    assert not settings.jobs


async def test_a_demotion_ends_what_needed_the_role_and_nothing_else(it):
    await it.web.create("root/secret")
    await it.run("user edit bob --admin")
    carol = await it.secret("user add carol --admin", it.bob)
    for _ in range(2):
        carol = await make(it, carol, "carol", "first", rotate=True)
    by_hash = {"root": {"tokens": {"planted": {"sha256": sha256_of("gqt_planted")}}}}
    assert (await it.shell.rest("PATCH", "/access", by_hash, token=it.bob)).ok
    foreign = await make(it, it.bob, "root/secret", "ci")
    own = await make(it, it.bob, "bob/web", "ci")
    await it.web.service.backups.set("bob/first", Plan("s3://bobs/git"), "")

    await it.run("user edit bob --no-admin", code=2)
    await it.run("user edit bob --no-admin --revoke --yes")
    assert await working(it, carol, "gqt_planted", foreign) == [False, False, False]
    assert await working(it, it.bob, own) == [True, True]
    await it.web.service.backups.refresh()
    assert it.web.service.backups.current == {}


async def test_a_demotion_can_hand_over_to_another_account(it):
    await it.run("user edit bob --admin")
    carol = await it.secret("user add carol", it.bob)
    await it.web.service.backups.set("bob/first", Plan("s3://bobs/git"), "")
    await it.run("user edit bob --no-admin --hand-over bob", code=2)
    await it.run("user edit bob --no-admin --hand-over root")
    await it.run("user disable bob")
    assert await it.works(carol)
    await it.web.service.backups.refresh()
    assert it.web.service.backups.current[BUCKET_KEY].by == "root"


async def test_an_admin_replaces_a_token_from_the_demoted_one_before_she_revokes(it):
    await it.run("user edit bob --admin")
    seen = await it.secret("user add carol --admin", it.bob)
    demote = "user edit bob --no-admin --revoke --yes"
    refusal = (await it.run(demote, token=seen, code=2)).err
    carol = await it.secret(printed(refusal, "--days 365"), seen)
    await it.run(demote, token=carol)
    assert await working(it, seen, carol) == [False, True]


async def test_a_departure_finds_a_token_that_was_rotated_since(it):
    await it.run("user edit bob --admin")
    carol = await it.secret("user add carol", it.bob)
    for _ in range(2):
        carol = await make(it, carol, "carol", "first", rotate=True)
    await it.run("user disable bob", code=2)
    await it.run("user disable bob --revoke --yes")
    assert not await it.works(carol)


async def test_an_import_cannot_leave_what_a_demoted_admin_has_issued(it):
    await it.run("user edit bob --admin")
    await it.run("user add carol", token=it.bob)
    answer = await it.shell.rest("PATCH", "/access?settle_later=true", {"bob": {"admin": None}})
    assert answer.status == 422


@pytest.mark.parametrize("form", [{"do": "revoke", "name": "first"}, {"do": "demote"}])
async def test_the_pages_list_the_effects_and_need_a_choice(it, form):
    await it.run("user edit bob --admin")
    carol = await it.secret("user add carol", it.bob)
    boss = await it.web.account("boss", admin=True)
    page = "/-/admin/accounts/bob"
    assert "the token first of carol" in words(await boss.post(page, form))
    assert "Not done: choose" in words(await boss.post(page, form | {"sure": "yes"}))
    assert await it.works(carol)
    assert (await boss.post(page, form | {"sure": "yes", "revoke": "yes"})).status == 303
    assert not await it.works(carol)


async def test_doctor_finds_what_an_admin_has_kept_from_an_earlier_demotion(it):
    async def problems():
        statuses = {namedtuple("Node", "url")(it.shell.url): {"ready": True}}
        with acting_with(SimpleNamespace(secret=lambda url: it.shell.token)):
            return await asyncio.to_thread(leftovers.left_behind, statuses, every=False)

    token = {"sha256": sha256_of("gqt_seen"), "by": "bob/first"}
    await it.web.edit({"carol": {"kind": "user", "tokens": {"first": token}}})
    (problem,) = await problems()
    assert "the token first of carol" in problem.detail
    await it.run("user add dan")
    await it.run("user edit bob --no-admin --hand-over dan")
    assert await problems() == []


async def test_a_departure_names_the_paths_that_may_lose_their_owner(it):
    await it.run("repo protect bob/web main --approvals 1 --code-owners")
    await it.run("user add dan")
    assert "paths in bob/web that only bob owns" in (await it.run("user disable bob --dry-run")).out
    assert "paths" not in (await it.run("user disable dan --dry-run")).out

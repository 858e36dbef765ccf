"""The forms that manage accounts, groups, grants, visibility and webhooks."""

import re
from collections.abc import Callable
from html import unescape
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from api.web import page_request
from api.web.admin import owners
from node.records.access.records import Removed
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.admin_pages import (
    ACCOUNTS,
    ACME,
    BOB,
    GROUPS,
    HOOK,
    HOOKS,
    SETTINGS,
    admin_site,
    confirm,
)
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import WebSite, site, words

pytestmark = pytest.mark.usefixtures("unpaced_queries")

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"


@pytest.fixture
async def here(tmp_path):
    async with admin_site(tmp_path) as made:
        yield made


class Step(NamedTuple):
    path: str
    fields: dict[str, str]
    needs_token: bool
    done: Callable[[Any], object]


STEPS = (
    Step(ACCOUNTS, {"do": "add", "name": "bob"}, True, lambda now: now.user("bob")),
    Step(BOB, {"do": "promote"}, True, lambda now: now.user("bob").admin),
    Step(BOB, {"do": "demote"}, False, lambda now: not now.user("bob").admin),
    Step(BOB, {"do": "disable"}, False, lambda now: now.user("bob").disabled),
    Step(BOB, {"do": "enable"}, True, lambda now: not now.user("bob").disabled),
    Step(
        BOB,
        {"do": "link", "issuer": "corp", "subject": "<b>"},
        True,
        lambda now: now.user("bob").links == {"corp": "<b>"},
    ),
    Step(BOB, {"do": "unlink", "issuer": "corp"}, False, lambda now: not now.user("bob").links),
    Step(
        BOB,
        {"do": "make", "name": "browser", "may": "all", "days": "7"},
        True,
        lambda now: now.user("bob").tokens,
    ),
    Step(BOB, {"do": "revoke", "name": "browser"}, False, lambda now: not now.user("bob").tokens),
    Step(BOB, {"do": "key", "name": "laptop", "key": KEY}, True, lambda now: now.user("bob").keys),
    Step(BOB, {"do": "unkey", "name": "laptop"}, False, lambda now: not now.user("bob").keys),
    Step(GROUPS, {"do": "add", "name": "acme"}, True, lambda now: "acme" in now.records),
    Step(
        ACME,
        {"do": "grant", "name": "bob", "role": "write"},
        True,
        lambda now: now.members("acme") == {"bob": "write"},
    ),
    Step(ACME, {"do": "withdraw", "name": "bob"}, False, lambda now: not now.members("acme")),
    Step(
        ACME,
        {"do": "creators", "to": "writers"},
        True,
        lambda now: now.records["acme"].writers_create,
    ),
    Step(
        ACME,
        {"do": "grant-all", "name": "bob", "role": "read"},
        True,
        lambda now: now.owner_grants("acme") == {"bob": "read"},
    ),
    Step(
        ACME, {"do": "withdraw-all", "name": "bob"}, False, lambda now: not now.owner_grants("acme")
    ),
    Step(
        BOB,
        {"do": "grant-all", "name": "acme", "role": "write"},
        True,
        lambda now: now.owner_grants("bob") == {"acme": "write"},
    ),
    Step(
        BOB, {"do": "withdraw-all", "name": "acme"}, False, lambda now: not now.user("bob").grants
    ),
    Step(
        ACME, {"do": "grant-creator", "name": "bob"}, True, lambda now: now.records["acme"].creators
    ),
    Step(
        ACME,
        {"do": "withdraw-creator", "name": "bob"},
        False,
        lambda now: not now.records["acme"].creators,
    ),
    Step(
        SETTINGS,
        {"do": "grant", "name": "acme", "role": "read"},
        True,
        lambda now: now.named("ada/web").grants,
    ),
    Step(
        SETTINGS,
        {"do": "withdraw", "name": "acme"},
        False,
        lambda now: not now.named("ada/web").grants,
    ),
    Step(
        SETTINGS,
        {"do": "visibility", "to": "public"},
        True,
        lambda now: now.named("ada/web").public,
    ),
    Step(
        SETTINGS,
        {"do": "visibility", "to": "internal"},
        True,
        lambda now: now.named("ada/web").internal,
    ),
    Step(
        SETTINGS,
        {"do": "visibility", "to": "private"},
        False,
        lambda now: now.named("ada/web").visibility == "private",
    ),
    Step(HOOKS, HOOK, True, lambda now: [each.format for each in now.hooks.values()] == ["slack"]),
    Step(HOOKS, {"do": "hook", "name": "ci"}, False, lambda now: not now.hooks),
    Step(ACME, {"do": "remove"}, True, lambda now: now.records["acme"] == Removed()),
    Step(BOB, {"do": "remove"}, True, lambda now: now.records["bob"] == Removed()),
)


async def records(here: WebSite) -> Any:
    await here.service.access.refresh()
    return here.service.access.state


async def test_each_form_checks_permission_origin_and_confirmation(here: WebSite) -> None:
    boss = await here.account("boss", admin=True)
    eve = await here.account("eve")
    weak = await here.account("boss", admin=True, may="write", token="weak")
    for step in STEPS:
        before = here.service.access.state.records
        assert (
            await confirm(boss, step.path, step.fields, origin="http://127.0.0.1:3002")
        ).status == 403
        for other in (here.stranger(), eve, weak):
            assert (await confirm(other, step.path, step.fields)).status in (401, 403, 404, 422), (
                step
            )
        asked = await boss.post(step.path, step.fields)
        assert f'action="{step.path}#{step.fields["do"]}"' in asked.body.decode(), step
        assert (b'name="token"' in asked.body) == step.needs_token, step
        if step.needs_token:
            assert (
                await boss.post(step.path, {**step.fields, "sure": "yes", "token": weak.token})
            ).status == 403, step
        assert (await records(here)).records == before, step
        answer = await boss.post(
            step.path,
            {**step.fields, "sure": "yes", "token": boss.token if step.needs_token else ""},
        )
        assert answer.status in (201, 303), (step, words(answer))
        assert step.done(await records(here)), step
        if answer.status == 303:
            page = await boss.get(answer.headers["location"].partition("#")[0])
            assert page.status == 200, step
            assert b"<b>" not in page.body, step
            assert step.fields["do"] == "add" or "✓" in words(page), step


async def test_a_refused_form_shows_the_reason_and_keeps_the_input(here: WebSite) -> None:
    boss = await here.account("boss", admin=True)
    await here.edit(
        {"bob": {"kind": "user"}, "acme": {"kind": "group"}, "ada": {"links": {"corp": "taken"}}}
    )
    before = here.service.access.state.records
    for path, fields, typed, said in (
        (ACCOUNTS, {"do": "add"}, {"name": "bob"}, "already exists"),
        (ACCOUNTS, {"do": "add"}, {"name": "acme"}, "acme exists already"),
        (ACCOUNTS, {"do": "add"}, {"name": "ada/web"}, "Not done"),
        (GROUPS, {"do": "add"}, {"name": "Acme"}, "lower case"),
        (BOB, {"do": "link", "issuer": "corp"}, {"subject": "taken"}, "ada has this login"),
        (ACME, {"do": "grant", "role": "read"}, {"name": "nobdy"}, "no such account"),
        (SETTINGS, {"do": "grant", "role": "owner"}, {"name": "bob"}, "choose a role"),
        (HOOKS, HOOK, {"url": "https://unlisted.invalid/"}, "ask an operator"),
        (HOOKS, HOOK, {"repos": "ada"}, "acme/web, acme/* or *"),
    ):
        answer = await confirm(boss, path, fields | typed)
        values = {unescape(each) for each in re.findall(r'value="([^"]*)"', answer.body.decode())}
        assert answer.status in (409, 422), words(answer)
        assert said in words(answer)
        assert {*typed.values()} <= values, words(answer)
    assert (await confirm(boss, f"{ACCOUNTS}/acme", {"do": "remove"})).status == 404
    assert (await records(here)).records == before


async def test_a_group_admin_manages_only_the_members_of_that_group(here: WebSite) -> None:
    ada = await here.account("ada")
    await here.edit(
        {"bob": {"kind": "user"}, "acme": {"kind": "group", "members": {"ada": "admin"}}}
    )
    await here.edit({"hidden": {"kind": "group", "members": {"ada": "write"}}})
    assert re.search(r"1 group.* acme 1 member$", await ada.reads(GROUPS))
    assert (await confirm(ada, ACME, {"do": "grant", "name": "bob", "role": "read"})).status == 303
    assert (
        await confirm(ada, f"{GROUPS}/hidden", {"do": "grant", "name": "ada", "role": "admin"})
    ).status == 404
    assert (await confirm(ada, ACME, {"do": "remove"})).status == 403
    answer = await confirm(ada, ACME, {"do": "withdraw", "name": "ada"})
    assert "The change is saved" in words(answer)
    assert f'href="{GROUPS}">Continue'.encode() in answer.body
    assert (await records(here)).members("acme") == {"bob": "read"}


async def test_a_webhook_secret_is_shown_only_once(here: WebSite) -> None:
    ada = await here.account("ada")
    eve = await here.account("eve")
    added = await confirm(ada, HOOKS, HOOK)
    assert b"whsec_" in added.body
    assert added.headers["cache-control"] == "no-store"
    assert not re.search(rb"whsec_|secret-path", (await ada.get(HOOKS)).body)
    assert "0 webhooks" in await eve.reads(HOOKS)
    assert "no hook ci" in words(await eve.post(HOOKS, {"do": "test", "name": "ci"}))
    assert "done=test" in (await ada.post(HOOKS, {"do": "test", "name": "ci"})).headers["location"]
    here.cluster.receiver.status = lambda posted: 502
    assert re.search("ci failed: .*502", words(await ada.post(HOOKS, {"do": "test", "name": "ci"})))


async def test_long_lists_are_paged(here: WebSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_request, "PAGE_ROWS", 2)
    boss = await here.account("boss", admin=True)
    roles = dict.fromkeys(("item1", "item2", "item3"), "read")
    await here.edit({name: {"kind": "user"} for name in roles})
    await here.edit({"acme": {"kind": "group", "members": roles}, "ada/web": {"grants": roles}})
    for name in roles:
        await confirm(boss, HOOKS, {**HOOK, "name": name, "repos": "acme/*"})
    following = re.compile(r'rel="next" href="(\?(?!permissions)[^"#]*)')
    for path, query in ((ACCOUNTS, "?q=item"), (ACME, ""), (SETTINGS, ""), (HOOKS, "")):
        first = (await boss.get(path + query)).body.decode()
        second = (await boss.get(path + unescape(following.findall(first)[0]))).body.decode()
        listed = [
            sorted({*re.findall(r'(?:value="|accounts/)(item\d)', page)})
            for page in (first, second)
        ]
        assert listed == [["item1", "item2"], ["item3"]], path
        assert not re.search(r'rel="next" href="\?(?!permissions)', second), path


async def test_a_list_can_begin_at_any_name_and_a_form_returns_there(
    here: WebSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owners, "EXAMINED_MAX", 100)
    boss = await here.account("boss", admin=True)
    roles = {f"item{number:03}": "read" for number in range(120)}
    await here.edit({name: {"kind": "user"} for name in roles})
    await here.edit({"acme": {"kind": "group", "members": roles}, "ada/web": {"grants": roles}})
    for number in range(3):
        await here.service.edits.create_token(
            OPERATOR, TokenRequest("ada/web", f"Job{number}", "read", None, False)
        )
    for page, name in ((ACME, "members"), (SETTINGS, "grants"), (ACCOUNTS, "names")):
        for start, first in (
            ("", 0),
            ("item050", 50),
            ("ITEM1", 100),
            ("%25%20%00/%C3%BC", 0),
            ("z", 120),
        ):
            shown = re.findall(
                r'(?:value="|accounts/)(item\d+)',
                (await boss.get(f"{page}?{name}_from={start}")).body.decode(),
            )
            assert shown[:40] == [*roles][first:][:40], (page, start)
            assert len(shown) <= page_request.PAGE_ROWS
    assert re.findall(r"Job\d(?= read ·)", await boss.reads(f"{SETTINGS}?tokens_from=Job1")) == [
        "Job1",
        "Job2",
    ]
    for start, expected in (
        ("item119", ["item119", "Job0", "Job1", "Job2"]),
        ("/2Job1", ["Job1", "Job2"]),
    ):
        text = await boss.reads(f"{SETTINGS}?permissions_from={start}")
        assert re.findall(r"(\w+) read (?:granted|repository token)", text) == expected
    assert "No matches so far" in await boss.reads(f"{ACCOUNTS}?q=119")
    assert "item119" in await boss.reads(f"{ACCOUNTS}?q=119&names_from=item090")
    address = f"{ACME}?members_from=item100"
    fields = {"do": "withdraw", "name": "item100"}
    for answer in (await boss.get(address), await boss.post(address, fields)):
        assert f'action="{address}#withdraw"' in answer.body.decode()
    response = await boss.post(address, {**fields, "sure": "1"})
    assert response.headers["location"] == f"{address}&done=withdraw#withdraw"


async def test_an_open_cluster_has_no_administration_pages(tmp_path: Path) -> None:
    async with site(tmp_path, access="open") as here:
        assert b"/-/admin" not in (await here.stranger().get("/")).body
        assert [(await here.stranger().get(path)).status for path in (ACCOUNTS, GROUPS, HOOKS)] == [
            404
        ] * 3
        assert (await here.stranger().post(ACCOUNTS, {"do": "add", "name": "bob"})).status == 404

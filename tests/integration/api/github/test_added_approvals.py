"""A rule's statuses still test the files that land after approvals were added to it, by any route,
unless the admin chooses otherwise."""

import json

import pytest

from tests.support.github import WEB
from tests.support.in_process.site import words
from tests.support.in_process.terminal import terminal
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

MAIN = "refs/heads/main"
PROTECTION = "branches/main/protection"
UNTESTED = "files that the statuses have not tested"


@pytest.fixture
async def t(tmp_path):
    """Has no rule yet."""
    async with team(tmp_path) as made:
        await made.site.edit({"ada": {"admin": True}, "acme": {"kind": "group"}})
        await made.site.edit({WEB: {"protect": None}})
        yield made


async def require_status(t, owner=WEB):
    await t.site.edit({owner: {"protect": {MAIN: None}}})
    await t.site.edit({owner: {"protect": {MAIN: {"statuses": ["ci"]}}}})


async def rule_of(t, owner=WEB):
    await t.site.service.access.refresh()
    return t.site.service.access.state.record(owner).protect[MAIN]


@pytest.mark.parametrize("owner", [WEB, "acme"])
async def test_no_untested_combination_lands(t, owner):
    await require_status(t, owner)
    await t.ada("PATCH", "/access", {owner: {"protect": {MAIN: {"approvals": 1}}}})
    first = await t.propose("one")
    second = await t.propose("two")
    for branch in "one", "two":
        await t.dave(
            "POST", f"statuses/{await t.tip(branch)}", {"context": "ci", "state": "success"}
        )
    await t.land(first)
    await t.review(second)
    assert "must contain the tip" in await t.refusal(second)


@pytest.mark.long
@pytest.mark.parametrize("owner", [WEB, "acme"])
async def test_the_command(t, capsys, owner):
    async with terminal(t.site, capsys) as shell:
        protect = f"repo protect {owner} main --yes"
        await require_status(t, owner)
        assert "now --strict" in (await shell.run(f"{protect} --approvals 1")).err
        assert (await rule_of(t, owner)).strict
        await shell.run(f"{protect} --no-status")
        assert (await rule_of(t, owner)).strict

        await require_status(t, owner)
        assert UNTESTED in (await shell.run(f"{protect} --approvals 1 --no-strict")).err
        await shell.run(f"{protect} --approvals 2")
        assert not (await rule_of(t, owner)).strict

        await require_status(t, owner)
        await shell.run(f"{protect} --strict")
        await shell.run(f"{protect} --no-status")
        assert not (await rule_of(t, owner)).strict


async def test_the_form(t):
    admin = await t.site.account("ann", admin=True)
    path = f"/{WEB}/settings"
    form = {"do": "protect", "pattern": "main", "approvals": "1"}
    sure = {"sure": "yes", "token": admin.token}

    await require_status(t)
    assert "Required statuses (strict): ci" in words(await admin.post(path, form))
    for more in {}, {"statuses": "ci"}:
        assert (await admin.post(path, form | more | sure)).status == 303
        assert (await rule_of(t)).strict

    await require_status(t)
    assert UNTESTED in words(await admin.post(path, form | {"strict": "no"}))
    assert (await admin.post(path, form | {"strict": "no"} | sure)).status == 303
    assert not (await rule_of(t)).strict


async def test_githubs_api(t):
    reviews = {"required_approving_review_count": 1}
    await require_status(t)
    await t.ada("PATCH", f"{PROTECTION}/required_pull_request_reviews", reviews)
    assert (await rule_of(t)).strict

    async def put(status=200, **checks):
        whole = {
            "required_status_checks": {"contexts": ["ci"], **checks},
            "required_pull_request_reviews": reviews,
        }
        answer = await t.ada("PUT", PROTECTION, whole, status)
        if status == 200:
            assert answer.json["required_status_checks"]["strict"] == (await rule_of(t)).strict
        return answer

    await require_status(t)
    for _ in range(2):
        await put()
        assert (await rule_of(t)).strict

    await require_status(t)
    assert "Set strict to true" in (await put(422, strict=False)).json["message"]
    assert (await rule_of(t)).approvals is None
    await put(strict=True)
    await put(strict=False)
    assert not (await rule_of(t)).strict

    await require_status(t)
    await t.protect(strict=True)
    assert "not tested" in (await put(strict=False)).headers["x-gitquorum-notes"]
    assert not (await rule_of(t)).strict


async def test_a_file_is_applied_as_it_is_and_the_weakening_is_named(t, tmp_path, capsys):
    await require_status(t)
    async with terminal(t.site, capsys) as shell:
        records = json.loads((await shell.run("access export")).out)
        records[WEB]["protect"][MAIN]["approvals"] = 1
        file = tmp_path / "access.json"
        file.write_text(json.dumps(records))
        assert UNTESTED in (await shell.run(f"access import {file}")).err
        await shell.run(f"access import {file} --yes")
        assert json.loads((await shell.run("access export")).out)[WEB] == records[WEB]

"""The rule that requires code owners, where it meets other features."""

from datetime import timedelta
from functools import partial

import msgspec
import pytest

from node.records.pulls import notes
from node.records.pulls.edits import Edited
from node.records.pulls.records import Pull
from tests import ROOT
from tests.integration.api.web.pull_helpers import browser
from tests.support.code_owners import asked, furnish
from tests.support.fakes.source_host import migration
from tests.support.gh import HOST, Gh, load_balancer
from tests.support.github import WEB
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A
from tests.support.in_process.site import WebSite
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import ROLES, Team, team
from tests.support.values.certificates import certify

pytestmark = pytest.mark.usefixtures("unpaced_queries")

GH = ROOT / ".venv/gh/bin/gh"
MAIN = "refs/heads/main"


async def test_the_command_the_api_and_the_page_set_the_same_rule(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:

        async def is_required():
            await t.site.service.access.require_fresh()
            return t.site.service.access.state.named(WEB).protect[MAIN].code_owners

        refused = await shell.run(f"repo protect {WEB} other --code-owners", code=2)
        assert "add --approvals N" in refused.err
        await shell.run(f"repo protect {WEB} main --code-owners")
        assert "1; code owners" in (await shell.run(f"repo protect {WEB}")).out
        ada = await browser(t, "ada")
        assert "code owners" in await ada.reads(f"/{WEB}/settings")

        path = "branches/main/protection/required_pull_request_reviews"
        changed = await t.ada("PATCH", path, {"required_approving_review_count": 2})
        assert changed.json["require_code_owner_reviews"] is True
        ended = await shell.run(f"repo protect {WEB} main --no-code-owners")
        assert "stop requiring the approval of code owners" in ended.err
        assert not await is_required()

        form = {"do": "protect", "pattern": "main", "code_owners": "yes"}
        form |= {"sure": "yes", "token": t.tokens["ada"]}
        assert (await ada.post(f"/{WEB}/settings", form)).status == 303
        assert await is_required()

        # A branch that needs owners cannot begin at a commit that has needed none.
        await t.site.edit(
            {WEB: {"protect": {"refs/heads/v*": {"approvals": 1, "code_owners": True}}}}
        )
        await t.branch("v1")
        await t.protect(code_owners=None)
        await t.bob("POST", "git/refs", {"ref": "refs/heads/v2", "sha": await t.tip()}, 422)


def test_the_note_of_an_opening_announces_the_owners():
    asking = {"reviewers": ("dave",), "reviewer_groups": ("ops",)}
    pull = Pull(1, "bob", "Title", "topic", "main", "1" * 40, "2" * 40, 0, 0, **asking)
    note = msgspec.json.decode(notes.encode(None, Edited(pull), ()), type=notes.Note)
    assert [(act.action, act.login, act.is_group) for act in note.acts] == [
        ("opened", "", False),
        ("review_requested", "dave", False),
        ("review_requested", "ops", True),
    ]


@pytest.mark.long
async def test_an_entry_needs_the_owner_whom_the_entry_before_it_has_named(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT, code_owners=True)
        q = Queue(t)
        one = await q.ready("one", "CODEOWNERS", "/two @dave\n")
        two = await q.ready("two")
        await q.ask(one)
        await q.ask(two)
        first = await q.candidate(one)
        second = await q.candidate(two, on=first.commit)
        await q.report(second.commit)
        await q.report(first.commit)
        await q.once(two, lambda pull: pull.departures)
        assert await t.tip() == first.commit

        await t.review(two, by=t.dave)
        await q.report((await q.candidate(two)).commit)
        (owned,) = (await q.landed(two)).owners
        assert (owned.paths, owned.approvers) == (("two",), ("dave",))


@pytest.mark.slow
async def test_an_import_brings_the_setting(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        move.add("web")
        move.answer("web", "/branches", [])
        wanted = {"required_approving_review_count": 1, "require_code_owner_review": True}
        ruleset = {
            "id": 1,
            "name": "reviews",
            "target": "branch",
            "conditions": {"ref_name": {"include": ["~DEFAULT_BRANCH"], "exclude": []}},
            "rules": [{"type": "pull_request", "parameters": wanted}],
        }
        move.answer("web", "/rulesets", [ruleset])
        move.answer("web", "/rulesets/1", ruleset)
        await move.run()
        rule = (await move.records())[WEB]["protect"]["HEAD"]
        assert rule["approvals"] == 1
        assert rule["code_owners"]


@pytest.mark.long
@pytest.mark.loopback_only
@pytest.mark.skipif(not GH.exists(), reason="the current gh is not installed: run tools/gh")
async def test_gh_asks_a_team_and_shows_the_owners(tmp_path):
    certificate, key = certify(tmp_path, timedelta(days=1), HOST)
    async with (
        forwarding_site(tmp_path, (A,), replicas=1, public_url=f"https://{HOST}") as here,
        load_balancer(here, certificate, key) as proxy,
    ):
        here.push = partial(WebSite.push, here)  # the only node is a voter
        t = Team(here, {name: (await here.account(name)).token for name in ROLES})
        await here.create(WEB, {"text": "1"}, grants=ROLES)
        base = await furnish(t)
        await t.site.edit({WEB: {"grants": {"ops": "read"}}, "secret": {"kind": "group"}})
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic", onto=base)
        (tmp_path / "bob").mkdir()
        gh = Gh(GH, tmp_path / "bob", proxy, certificate)
        await gh(f"auth login --hostname {HOST} --with-token", t.tokens["bob"])
        at = f"-R {HOST}/{WEB}"

        create = f"pr create {at} -H topic -B main -t Deploy -b Now"
        assert "not found" in await gh(f"{create} -r acme/secret", fails=True)
        await gh(f"{create} -r acme/ops")
        viewed = await gh(f"pr view 1 {at}")
        assert "dave (Requested)" in viewed
        assert "ops (Requested)" in viewed
        await gh(f"pr edit 1 {at} --remove-reviewer acme/ops")
        assert await asked(t, 1) == ["dave"]
        await gh(f"pr edit 1 {at} --add-reviewer acme/ops")
        assert await asked(t, 1) == ["dave", "ops"]

        await t.review(1)
        assert "REVIEW_REQUIRED" in await gh(f"pr view 1 {at} --json reviewDecision")
        assert "@dave for prod/deploy" in await gh(f"pr merge 1 {at} -m --admin", fails=True)
        await t.review(1, by=t.dave)
        await gh(f"pr merge 1 {at} -m")

"""Whoever has brought a commit into a pull request cannot approve it, and honest teams still have
a way to merge."""

import pytest

from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from node.records.pulls import edits
from node.service.pulls.approvals import makers
from node.service.pulls.reads import PullReader
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.pulls import ROLES, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

MADE_BY_ADA = f"ada has made the credential {WEB}/ci"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"grants": ROLES | {"dave": "admin"}}})
        yield made


async def token(t, holder, by, rotate=False, **more):
    maker = Credential.of(t.tokens[by])
    wanted = TokenRequest(holder, "ci", "write", None, rotate, **more)
    return Api(t.site, token=(await t.site.service.edits.create_token(maker, wanted)).secret)


async def revoke(t):
    await t.site.edit({WEB: {"tokens": {"ci": None}}})


async def record_of(t, number):
    register = await t.site.service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
    return (await t.site.service.pulls.reader.get(register, number)).pull


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("then", ["nothing", "revoke", "replace", "rotate"])
async def test_a_push_with_a_repositorys_token_is_a_push_by_its_maker(t, is_open, then):
    await t.branch("topic")
    await t.write("topic", "first", "1\n")
    if is_open:
        await t.open("topic")
    await t.write("topic", "alone", "1\n", by=await token(t, WEB, by="ada"))
    if then in ("revoke", "replace"):
        await revoke(t)
    if then in ("replace", "rotate"):
        await token(t, WEB, by="dave", rotate=then == "rotate")
    if not is_open:
        await t.open("topic")

    await t.review(1, by=t.ada)
    assert "and the pull request has 0; ada " in await t.refusal(1)
    await t.land(1)
    merged = await record_of(t, 1)
    assert merged.evidence.approvers == ("carol",)
    assert {"ada", f"{WEB}/ci"} <= set(merged.pushers)


async def test_a_token_that_was_handed_over_still_bars_its_first_maker(t):
    bot = await token(t, WEB, by="ada")
    await t.site.edit({"dave": {"admin": True}})
    await t.dave("POST", "/-/departures/ada", {"action": "disable", "hand_over": "dave"})
    await t.propose("topic")
    await t.write("topic", "alone", "1\n", by=bot)
    await t.review(1, by=t.ada)
    assert MADE_BY_ADA in await t.refusal(1)


async def test_another_admin_can_approve_the_push_of_a_token(t):
    await token(t, WEB, by="dave")
    await revoke(t)
    bot = await token(t, WEB, by="ada")
    await t.propose("topic")
    await t.write("topic", "more", "1\n", by=bot)
    await t.review(1, by=t.ada)
    refusal = await t.refusal(1)
    assert MADE_BY_ADA in refusal
    assert "a bot that pushes to people's branches needs an account" in refusal
    await t.review(1, by=t.dave)
    await t.merge(1)


async def test_another_admin_can_approve_if_the_token_was_revoked_before_the_opening(t):
    await t.branch("topic")
    await t.write("topic", "first", "1\n", by=await token(t, WEB, by="ada"))
    await revoke(t)
    await t.open("topic")
    await t.review(1, by=t.ada)
    assert MADE_BY_ADA in await t.refusal(1)
    await t.review(1, by=t.dave)
    await t.merge(1)


async def test_a_record_without_the_maker_is_judged_with_it(t, monkeypatch):
    async def as_in_the_last_release(_reader, _register, pushers):
        return list(pushers)

    await t.propose("topic")
    await t.write("topic", "more", "1\n", by=await token(t, WEB, by="ada"))
    with monkeypatch.context() as patch:
        patch.setattr(PullReader, "with_makers", as_in_the_last_release)
        await t.review(1, by=t.ada)
    assert "ada" not in (await record_of(t, 1)).pushers
    await revoke(t)
    assert MADE_BY_ADA in await t.refusal(1)


async def test_the_maker_stays_known_when_the_repository_is_renamed(t):
    await t.propose("topic")
    await t.write("topic", "more", "1\n", by=await token(t, WEB, by="ada"))
    names = RepositoryName.parse(WEB), RepositoryName.parse("acme/site")
    await t.site.service.names.rename(*names, by=OPERATOR)
    await t.site.edit({"acme/site": {"tokens": {"ci": None}}})
    pull = "/api/v3/repos/acme/site/pulls/1"
    await t.ada("POST", f"{pull}/reviews", {"event": "APPROVE"})
    assert MADE_BY_ADA in (await t.ada("PUT", f"{pull}/merge", {}, 405)).json["message"]


async def test_no_admin_approves_the_push_of_a_token_whose_maker_is_unknown(t, monkeypatch):
    await t.propose("topic")
    await t.write("topic", "more", "1\n", by=await token(t, WEB, by="dave"))
    await revoke(t)
    monkeypatch.setattr(makers, "CHANGES_MAX", 0)
    await t.review(1, by=t.ada)
    assert "ada is an admin, and may have made the credential" in await t.refusal(1)
    await t.land(1)


async def test_a_token_that_adds_commits_by_changing_the_base_bars_its_maker(t):
    await t.branch("side")
    await t.write("side", "unread", "1\n", by=t.ada)
    await t.propose("topic", base="side")
    bot = await token(t, WEB, by="ada")
    await bot("PATCH", "pulls/1", {"base": "main"})
    await t.review(1, by=t.ada)
    assert MADE_BY_ADA in await t.refusal(1)


async def test_a_token_gives_no_verdict_on_a_base_that_it_cannot_move(t):
    job = await token(t, "carol", by="carol", refs=("refs/heads/bot/*",))
    await t.branch("bot/base")
    await t.propose("topic")
    veto = await t.review(1, "REQUEST_CHANGES")
    for event in ("APPROVE", "REQUEST_CHANGES"):
        refusal = await t.review(1, event, by=job, status=403)
        assert "is limited to refs/heads/bot/*" in refusal["message"]
    await t.review(1, "COMMENT", by=job)

    await t.bob("PATCH", "pulls/1", {"base": "bot/base"})
    await t.review(1, by=job, status=403)
    await job("PUT", f"pulls/1/reviews/{veto['id']}/dismissals", {"message": "Fine"}, 403)
    await t.review(await t.propose("other", base="bot/base"), by=job)


@pytest.mark.parametrize("names", ["push", "approvers"])
async def test_a_token_for_writing_gives_no_verdict_where_its_account_acts_as_an_admin(t, names):
    writer = await token(t, "ada", by="ada")
    await t.propose("topic")
    await t.review(1, by=writer)
    await t.protect(**{names: ["admin"]})
    assert "allows only write" in (await t.review(1, by=writer, status=403))["message"]
    await t.review(1)


@pytest.mark.parametrize("name", ["carol", "ada"])
async def test_no_limit_keeps_an_approval_from_being_withdrawn(t, monkeypatch, name):
    await t.propose("topic")
    approval = await t.review(1)
    dismissals = f"pulls/1/reviews/{approval['id']}/dismissals"
    await t.bob("PUT", dismissals, {"message": "Not mine"}, 403)
    await t.bob("PATCH", "pulls/1", {"state": "closed"})
    await t.site.edit({WEB: {"quota_bytes": 1}})
    with monkeypatch.context() as patch:
        patch.setattr(edits, "COMMENTS_MAX", 1)
        patch.setattr(edits, "REVIEWS_MAX", edits.IDS_PER_REQUEST - 2)
        refusal = await t.rita("POST", "issues/1/comments", {"body": "More"}, 422)
        assert "all of its IDs" in refusal.json["message"]
        await getattr(t, name)("PUT", dismissals, {"message": "Too early"})
    await t.site.edit({WEB: {"quota_bytes": None}})
    await t.bob("PATCH", "pulls/1", {"state": "open"})
    assert "the pull request has 0" in await t.refusal(1)


async def protect_develop(t, **rule):
    await t.carol("POST", "git/refs", {"ref": "refs/heads/develop", "sha": await t.tip()})
    await t.site.edit({WEB: {"protect": {"refs/heads/develop": rule}}})


async def merge_as(api, number, method="merge"):
    await api("PUT", f"pulls/{number}/merge", {"merge_method": method})


@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_two_writers_promote_what_both_have_written_and_merged(t, method):
    await protect_develop(t, approvals=1)
    for name in ("first", "second"):
        his = await t.propose(f"his-{name}", base="develop")
        await t.review(his)
        await merge_as(t.carol, his, method)
        promotion = await t.open("develop")

        start = {"ref": f"refs/heads/her-{name}", "sha": await t.tip("develop")}
        await t.carol("POST", "git/refs", start)
        await t.write(f"her-{name}", f"her-{name}", "1\n", by=t.carol)
        wish = {"title": "Hers", "head": f"her-{name}", "base": "develop"}
        await t.carol("POST", "pulls", wish)
        await t.review(promotion + 1, by=t.bob)
        await merge_as(t.carol, promotion + 1, method)
        await t.land(promotion)


async def test_the_creator_of_a_branch_is_no_pusher_once_the_base_has_been_merged_back(t):
    await protect_develop(t, approvals=1)
    await t.land(await t.propose("feature", base="develop"))
    await t.land(await t.propose("hotfix"))
    await t.land(await t.open("main", "develop"))
    await t.land(await t.open("develop"))


@pytest.mark.parametrize("rule", [{"approvals": 0}, {"approvals": 2, "skip_review": ["carol"]}, {}])
async def test_any_other_merge_into_the_branch_is_a_push(t, rule):
    await protect_develop(t, **rule)
    number = await t.propose("feature", base="develop")
    if rule.get("approvals") != 0:
        await t.review(number)
    await merge_as(t.carol, number)
    await t.review(await t.open("develop"))
    assert "carol has pushed to develop" in await t.refusal(number + 1)


async def test_two_writers_who_have_both_pushed_go_on_with_a_new_branch(t):
    await t.propose("topic")
    await t.write("topic", "more", "1\n", by=t.carol)
    await t.review(1)
    assert "carol has pushed to topic" in await t.refusal(1)
    await t.branch("taken-over", "topic")
    await t.land(await t.open("taken-over"))

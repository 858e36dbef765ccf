"""A token that is limited to refs changes only the pull requests of those refs."""

import pytest

from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import Visitor
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

CHANGES = (
    ("PATCH", "pulls/1", {"title": "Another"}),
    ("PATCH", "pulls/1", {"body": "Another"}),
    ("POST", "pulls/1/requested_reviewers", {"reviewers": ["ada"]}),
    ("DELETE", "pulls/1/requested_reviewers", {"reviewers": ["ada"]}),
    ("DELETE", "pulls/1/auto_merge", None),
    ("PATCH", "pulls/1", {"base": "develop"}),
    ("PATCH", "pulls/1", {"state": "closed"}),
    ("PATCH", "pulls/1", {"state": "open"}),
)


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.branch("develop")
        await made.propose("topic")
        yield made


async def secret(t, holder, branch):
    wish = TokenRequest(holder, branch, "write", None, False, refs=(f"refs/heads/{branch}",))
    return (await t.site.service.edits.create_token(OPERATOR, wish)).secret


async def limited(t, holder, branch):
    return Api(t.site, token=await secret(t, holder, branch))


async def test_only_a_token_that_may_write_the_branch_changes_its_pull_request(t):
    before = await t.bob.get("pulls/1")
    for holder in (WEB, "bob"):
        other = await limited(t, holder, "nothing")
        for change in CHANGES:
            assert "is limited to" in (await other(*change, 403)).json["message"]
    await (await limited(t, WEB, "main"))(*CHANGES[0], 403)
    assert await t.bob.get("pulls/1") == before

    own = await limited(t, WEB, "topic")
    for change in CHANGES:
        await own(*change)


async def test_a_limited_token_opens_pull_requests_only_for_its_branches(t):
    proposal = {"head": "topic", "base": "develop", "title": "Again"}
    await (await limited(t, "bob", "develop"))("POST", "pulls", proposal, 403)
    await (await limited(t, "bob", "topic"))("POST", "pulls", proposal, 201)


async def test_a_limited_token_comments_but_leaves_its_accounts_approval_alone(t):
    review = (await t.carol("POST", "pulls/1/reviews", {"event": "APPROVE", "body": "Good"})).json
    bot = await limited(t, "carol", "nothing")
    await bot("POST", "issues/1/comments", {"body": "The build is green."}, 201)
    path = f"pulls/1/reviews/{review['id']}"
    await bot("PUT", path, {"body": "Bad"}, 403)
    await bot("PUT", f"{path}/dismissals", {"message": "No"}, 403)
    await t.carol("PUT", f"{path}/dismissals", {"message": "No"})


@pytest.mark.parametrize("mutation", ["closePullRequest", "convertPullRequestToDraft"])
async def test_graphql_applies_the_limit(t, mutation):
    before = await t.bob.get("pulls/1")
    arguments = f'input: {{pullRequestId: "{before["node_id"]}"}}'
    query = f"mutation {{ {mutation}({arguments}) {{ pullRequest {{ id }} }} }}"
    answer = await (await limited(t, WEB, "nothing"))("POST", "/api/graphql", {"query": query})
    assert "is limited to" in answer.json["errors"][0]["message"]
    assert await t.bob.get("pulls/1") == before


async def test_the_pages_neither_offer_nor_accept_what_the_limit_excludes(t):
    page = f"/{WEB}/pull/1"
    for branch, status in (("nothing", 403), ("topic", 303)):
        visitor = Visitor(t.bob.app)
        await visitor.post("/-/sign-in", {"token": await secret(t, "bob", branch)})
        shown = await visitor.reads(page)
        for button in ("Edit", "Request review", "Convert to draft", "Close pull request"):
            assert (button in shown) == (branch == "topic"), button
        assert (await visitor.post(page, {"do": "close", "key": "1"})).status == status

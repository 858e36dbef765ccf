"""Tests GraphQL's pull requests on one node. ``gh_queries.jsonl`` has the queries of gh 2.102."""

import json
from pathlib import Path

import pytest

from api.github.graphql import work
from api.github.graphql.documents import SCHEMA
from api.github.graphql.execution import RESOLVERS
from api.github.root import EXCLUDED
from node.service.pulls import search
from tests.support.github import WEB, Api
from tests.support.graphql_calls import ON_WEB, ask, data, error, pull
from tests.support.pulls import team

RECORDED = list(
    map(json.loads, Path(__file__).with_name("gh_queries.jsonl").read_text().splitlines())
)
RENOVATE = """id isFork parent{nameWithOwner} hasIssuesEnabled hasVulnerabilityAlertsEnabled
autoMergeAllowed mergeQueue{id} defaultBranchRef{name target{oid}}
issues(orderBy:{field:UPDATED_AT,direction:DESC},filterBy:{createdBy:"bob"},first:5)
{pageInfo{endCursor hasNextPage} nodes{number state title body updatedAt}}"""


class Replay:
    """Sends recorded queries, with this repository's names and IDs."""

    def __init__(self, **values):
        self.values = {"owner": "acme", "name": "web", "repo": "web", **values}

    def _filled(self, recorded):
        return {
            name: self._filled(value) if name == "input" else self.values.get(name, value)
            for name, value in recorded.items()
        }

    async def send(self, api, recorded):
        variables = self._filled(recorded["variables"])
        return await ask(api, recorded["query"], "GitHub CLI 2.102.0", **variables)

    async def __call__(self, api, command, operation):
        (recorded,) = (
            each
            for each in RECORDED
            if each["command"].startswith(command) and f" {operation}(" in each["query"]
        )
        return await self.send(api, recorded)


@pytest.mark.long
async def test_the_queries_of_gh_lead_from_a_branch_to_its_merge(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(statuses=["ci"], strict=True)
        await t.branch("topic")
        head = await t.write("topic", "new", "1\n2\n")
        replay = Replay(
            repositoryId=(await data(t.bob, ON_WEB % "id"))["id"],
            expectedHeadOid=head,
            q=f"author:bob repo:{WEB} state:open type:pr",
            viewerQuery=f"repo:{WEB} state:open is:pr author:bob",
            reviewerQuery=f"repo:{WEB} state:open review-requested:carol",
        )
        created = (await replay(t.bob, "create", "PullRequestCreate"))["data"]["createPullRequest"]
        assert created["pullRequest"]["url"].endswith(f"/{WEB}/pull/1")
        identifier = created["pullRequest"]["id"]
        replay.values |= dict.fromkeys(("id", "pullRequestId", "subjectId"), identifier)

        answer = await replay(t.bob, "create", "RepositoryAssignableUsers")
        users = answer["data"]["repository"]["assignableUsers"]["nodes"]
        assert [each["login"] for each in users] == sorted(t.tokens)
        replay.values["userIds"] = [each["id"] for each in users if each["login"] == "carol"]
        assert "errors" not in await replay(t.bob, "create", "PullRequestCreateRequestReviews")
        assert "errors" not in await replay(t.rita, "comment", "CommentCreate")

        await check_reads(t, replay)
        await check_rights(t, replay)
        await check_merge(t, replay, head)


async def check_reads(t, replay):
    for each in RECORDED:
        if not each["query"].startswith("mutation"):
            assert "errors" not in await replay.send(t.bob, each), each["command"]

    viewed = (await replay(t.rita, "view 1", "PullRequestByNumber"))["data"]["repository"]
    shown = viewed["pullRequest"]
    assert shown["author"]["login"] == "bob"
    assert shown["additions"] == 2
    assert shown["commits"] == {"totalCount": 1}
    assert shown["labels"] == {"nodes": [], "totalCount": 0}
    assert shown["reviewRequests"]["nodes"][0]["requestedReviewer"]["login"] == "carol"
    assert [(each["body"], each["viewerDidAuthor"]) for each in shown["comments"]["nodes"]] == [
        ("b", True)
    ]

    status = (await replay(t.bob, "status", "PullRequestStatus"))["data"]
    assert status["reviewRequested"]["totalCount"] == 1
    own = status["viewerCreated"]["edges"][0]["node"]
    assert own["reviewDecision"] == "REVIEW_REQUIRED"
    assert own["mergeStateStatus"] == "BLOCKED"
    assert own["baseRef"] == {"branchProtectionRule": {"requiresStrictStatusChecks": True}}
    # gh adds this if the present branch is a proposal's.
    fields = "baseRef {branchProtectionRule {requiredApprovingReviewCount}}"
    query = f'{{repository(owner: "acme", name: "web") {{pullRequest(number: 1) {{{fields}}}}}}}'
    assert "errors" not in (await t.bob("POST", "/api/graphql", {"query": query})).json

    for_renovate = await data(t.bob, ON_WEB % RENOVATE)
    assert for_renovate["defaultBranchRef"]["target"] == {"oid": await t.tip()}
    assert for_renovate["issues"]["nodes"] == []


async def check_rights(t, replay):
    before = await t.bob.get("pulls/1")
    stranger = Api(t.site, token=(await t.site.account("eve")).token)
    for each in RECORDED:
        await Api(t.site)("POST", "/api/graphql", {"query": each["query"]}, 401)
        if each["variables"]:
            answer = await replay.send(stranger, each)
            assert {found["type"] for found in answer["errors"]} == {"NOT_FOUND"}
            assert "topic" not in json.dumps(answer)
        is_write = each["query"].startswith("mutation") and "addComment" not in each["query"]
        if is_write or "assignableUsers" in each["query"]:
            assert (await replay.send(t.rita, each))["errors"][0]["type"] == "FORBIDDEN"
    assert await numbers(stranger, "is:open author:bob") == []
    assert await t.bob.get("pulls/1") == before


async def check_merge(t, replay, head):
    async def checks():
        node = (await replay(t.bob, "checks", "PullRequestStatusChecks"))["data"]["node"]
        rollup = node["statusCheckRollup"]["nodes"][0]["commit"]["statusCheckRollup"]
        found = rollup["contexts"]["nodes"]
        return [(each["context"], each["state"], each["isRequired"]) for each in found]

    await t.bob("POST", f"statuses/{head}", {"state": "failure", "context": "lint"})
    assert await checks() == [("ci", "EXPECTED", True), ("lint", "FAILURE", False)]

    asked = (await replay(t.bob, "merge", "PullRequestByNumber"))["data"]["repository"]
    assert asked["pullRequest"]["mergeStateStatus"] == "BLOCKED"
    refusal = (await replay(t.bob, "merge", "PullRequestMerge"))["errors"][0]["message"]
    assert "1 approving review" in refusal
    assert "ci is missing" in refusal

    await t.bob("POST", f"statuses/{head}", {"state": "success", "context": "CI"})
    assert await checks() == [("CI", "SUCCESS", True), ("lint", "FAILURE", False)]
    assert "errors" not in await replay(t.carol, "review", "PullRequestReviewAdd")
    assert await pull(t.bob, "reviewDecision") == {"reviewDecision": "APPROVED"}
    assert "errors" not in await replay(t.bob, "merge", "PullRequestMerge")
    assert await pull(t.bob, "state mergedBy{login} mergeCommit{oid} reviewDecision") == {
        "state": "MERGED",
        "mergedBy": {"login": "bob"},
        "mergeCommit": {"oid": await t.tip()},
        "reviewDecision": "APPROVED",
    }


@pytest.mark.long
async def test_searches_refusals_and_limits(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.land(await t.propose("one", body="Fixes the blue button"))
        await t.bob("PATCH", f"pulls/{await t.propose('two')}", {"state": "closed"})
        await t.propose("three", draft=True, body="x" * 60_000)
        await t.propose("four")
        await t.bob("POST", "pulls/4/requested_reviewers", {"reviewers": ["carol"]})

        await check_searches(t, monkeypatch)
        await check_decisions(t)
        await check_refused_writes(t)
        await check_limits(t, monkeypatch)


SEARCH = """query($q:String!,$after:String){search(type:ISSUE,query:$q,first:1,after:$after){
pageInfo{hasNextPage endCursor} nodes{...on PullRequest{number}}}}"""


async def numbers(api, query):
    found = []
    after = None
    for _ in range(10):
        page = await data(api, SEARCH, q=query, after=after)
        found += [each["number"] for each in page["nodes"]]
        after = page["pageInfo"]["endCursor"]
        if not page["pageInfo"]["hasNextPage"]:
            return found
    pytest.fail("the pages do not end")


async def check_searches(t, monkeypatch):
    # Some pages are then empty, and not the last.
    monkeypatch.setattr(search, "SCANNED_MAX", 2)
    monkeypatch.setattr(search, "SCANNED_AT_ONCE", 1)
    expected = {
        "": [4, 3, 2, 1],
        "author:@me sort:created-asc": [1, 2, 3, 4],
        "author:carol": [],
        "state:closed": [2, 1],
        "is:merged": [1],
        "is:closed is:unmerged": [2],
        "draft:true": [3],
        "is:open head:four base:main": [4],
        "review-requested:Carol": [4],
        "reviewed-by:carol": [1],
        '"BLUE button" no:label': [1],
        "blue in:title": [],
        (await t.tip())[:10]: [1],
        "label:bug": [],
        "is:issue": [],
    }
    for query, wanted in expected.items():
        assert await numbers(t.bob, f"repo:{WEB} {query}") == wanted, query
    for query in ("review:approved", "-author:bob", "a OR b", "author:a author:b", "repo:a/b"):
        assert "cannot search for" in await error(t.bob, SEARCH, q=f"repo:{WEB} {query}")
    assert "NOT_FOUND" in await error(t.bob, SEARCH, q="repo:acme/absent")

    assert await numbers(t.bob, "is:pr is:open author:@me") == [4, 3]
    assert await numbers(t.carol, "is:open review-requested:@me author:bob") == [4]
    assert await numbers(t.carol, "is:open review-requested:@me author:ada") == []
    for query in ("author:bob", "is:open", "is:open author:bob draft:true"):
        assert "Add repo:" in await error(t.bob, SEARCH, q=query)

    listed = await data(t.bob, ON_WEB % "pullRequests(states:[OPEN,MERGED],first:1){nodes{number}}")
    assert listed["pullRequests"]["nodes"] == [{"number": 1}]
    assert "NOT_FOUND" in await error(t.bob, ON_WEB % "pullRequest(number:-1){id}")


async def check_decisions(t):
    async def decision():
        return (await pull(t.bob, "reviewDecision", 4))["reviewDecision"]

    await t.review(4, "REQUEST_CHANGES")
    assert await decision() == "CHANGES_REQUESTED"
    await t.review(4)
    assert await decision() == "APPROVED"
    head = await t.write("four", "more", "1\n")
    assert await decision() == "REVIEW_REQUIRED"

    fields = 'commits(first:1,after:"1"){pageInfo{hasNextPage} nodes{commit{oid}}}'
    assert await pull(t.bob, f"{fields} files(last:1){{nodes{{path changeType}}}}", 4) == {
        "commits": {"pageInfo": {"hasNextPage": False}, "nodes": [{"commit": {"oid": head}}]},
        "files": {"nodes": [{"path": "more", "changeType": "ADDED"}]},
    }


async def check_refused_writes(t):
    before = await t.bob.get("pulls/4")
    refused = {
        ("updatePullRequest", 'title:"New",labelIds:["a"]'): EXCLUDED,
        ("updatePullRequest", 'assigneeIds:["a"]'): EXCLUDED,
        ("addLabelsToLabelable", ""): EXCLUDED,
        ("enablePullRequestAutoMerge", 'authorEmail:"a@example.org"'): "can be chosen only at",
        ("requestReviews", 'teamIds:["a"]'): "NOT_FOUND",
        ("requestReviews", 'userIds:["U_1"]'): "NOT_FOUND",
        ("addPullRequestReview", 'body:"Later"'): "cannot be pending",
        ("mergePullRequest", 'authorEmail:"a@example.org"'): "can be chosen only at",
        ("mergePullRequest", 'expectedHeadOid:""'): "UNPROCESSABLE",
    }
    for (name, more), message in refused.items():
        given = f'pullRequestId:"{before["node_id"]}",{more}'
        assert message in await error(t.bob, f"mutation{{{name}(input:{{{given}}}){{__typename}}}}")
    assert await t.bob.get("pulls/4") == before
    for identifier in ("", "PR_1_1", before["node_id"][:-2], f"{before['node_id']}/merge"):
        assert "NOT_FOUND" in await error(t.bob, "query($a:ID!){node(id:$a){id}}", a=identifier)


async def check_limits(t, monkeypatch):
    comment = "mutation($a:AddCommentInput!){addComment(input:$a){commentEdge{node{body}}}}"
    given = {"subjectId": (await pull(t.bob, "id"))["id"], "body": "é" * 65_536}
    assert (await data(t.bob, comment, a=given))["commentEdge"]["node"]["body"] == given["body"]
    await t.bob("POST", "/api/graphql", {"query": SEARCH, "variables": {"q": "x" * 40_000}}, 413)

    monkeypatch.setattr(work, "COSTLY_CALLS_MAX", 1)
    cheap = "number reviews{totalCount} commits(last:1){nodes{commit{statusCheckRollup{state}}}}"
    await data(t.bob, ON_WEB % f"pullRequests{{nodes{{{cheap}}}}}")
    assert "needs git" in await error(t.bob, ON_WEB % "pullRequests{nodes{mergeable}}")

    monkeypatch.setattr(work, "BYTES_MAX", 1_000_000)
    copies = " ".join(f"a{each}:body" for each in range(20))
    assert "bytes" in await error(t.bob, ON_WEB % f"pullRequest(number:3){{{copies}}}")

    # One REST response serves all of these lists.
    monkeypatch.setattr(work, "FIELDS_MAX", 3000)
    nested = "pullRequests{nodes{repository{" * 5 + "name" + "}}}" * 5
    assert "more than 3000 fields" in await error(t.bob, ON_WEB % nested)


def test_every_resolver_has_a_field():
    for name in RESOLVERS:
        kind, field = name.split(".")
        assert field in SCHEMA.type_map[kind].fields

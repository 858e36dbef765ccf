"""Tests how tools ask for automatic merges, and what they read about them."""

import pytest

from node.protocol.features import Feature
from tests.support.github import WEB, validate
from tests.support.graphql_calls import ON_WEB, data, error, pull
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REPOSITORY = f"/api/v3/repos/{WEB}"
TERRAFORM = "application/vnd.github.stone-crop-preview+json"
ENABLE = "enablePullRequestAutoMerge"
DISABLE = "disablePullRequestAutoMerge"
OF_PR_MERGE = "mergeStateStatus isInMergeQueue isMergeQueueEnabled"


async def mutation(t, name, number, more="", fields="__typename"):
    identifier = (await t.bob.get(f"pulls/{number}"))["node_id"]
    return f'mutation{{{name}(input:{{pullRequestId:"{identifier}",{more}}}){{{fields}}}}}'


async def read_as_gh(api, number, fields=OF_PR_MERGE):
    query = {"query": ON_WEB % f"pullRequest(number:{number}){{{fields}}}"}
    of_gh = {"user_agent": "GitHub CLI 2.102.0", "graphql_features": "merge_queue"}
    answer = (await api("POST", "/api/graphql", query, **of_gh)).json
    return answer["data"]["repository"]["pullRequest"]


async def test_tools_ask_for_a_merge_follow_it_through_the_queue_and_cancel_it(tmp_path):
    async with team(tmp_path) as t:
        await check_without_a_queue(t)
        await t.protect(**STRICT)
        await check_with_a_queue(t, Queue(t))
        await check_that_gh_waits(t, Queue(t))


async def test_tools_list_the_queue_take_an_entry_out_and_put_it_back(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)
        one, two = [await queue.ready(name) for name in ("one", "two")]
        await queue.ask(two, title="Second")
        first = await queue.candidate(two)
        await queue.ask(one)
        await queue.report((await queue.candidate(one)).commit, "failure")

        fields = "position state enqueuer{login} pullRequest{number}"
        listing = ON_WEB % f"mergeQueue{{entries(first:5){{totalCount nodes{{{fields}}}}}}}"
        entries = (await data(t.rita, listing))["mergeQueue"]["entries"]
        assert entries["totalCount"] == 2
        assert [tuple(each.values()) for each in entries["nodes"]] == [
            (1, "AWAITING_CHECKS", {"login": "bob"}, {"number": two}),
            (2, "UNMERGEABLE", {"login": "bob"}, {"number": one}),
        ]
        entry = (await pull(t.rita, "mergeQueueEntry{baseCommit{oid}}", one))["mergeQueueEntry"]
        assert entry == {"baseCommit": {"oid": first.commit}}

        identifier = (await t.bob.get(f"pulls/{two}"))["node_id"]
        selected = "mergeQueueEntry{position pullRequest{isInMergeQueue}}"
        dequeue = f'mutation{{dequeuePullRequest(input:{{id:"{identifier}"}}){{{selected}}}}}'
        assert "FORBIDDEN" in await error(t.rita, dequeue)
        assert await data(t.dave, dequeue) == {
            "mergeQueueEntry": {"position": 1, "pullRequest": {"isInMergeQueue": False}}
        }
        assert "is not in the merge queue" in await error(t.dave, dequeue)

        await data(t.dave, await mutation(t, "enqueuePullRequest", two))
        intent = (await queue.pull(two)).intent
        assert (intent.giver, intent.method, intent.title) == ("dave", "squash", "Second")


async def test_a_colleague_neither_replaces_an_automatic_merge_nor_takes_its_place(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        queue = Queue(t)
        await queue.ask(number, title="Mine")
        before = await queue.pull(number)
        other = await mutation(t, ENABLE, number, "mergeMethod:MERGE")
        assert "bob has already asked for this" in await error(t.dave, other)
        await data(t.dave, await mutation(t, "enqueuePullRequest", number))
        assert await queue.pull(number) == before

        await data(t.bob, other)
        assert (await queue.pull(number)).intent.method == "merge"


async def test_level_9_has_the_names_and_the_records_of_its_release(tmp_path, monkeypatch):
    for feature in (Feature.CANDIDATE_NAMES, Feature.LAST_WISH):
        monkeypatch.setattr(feature, "level", 99)
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)
        number = await queue.ready("topic")
        await queue.ask(number)
        candidate = await queue.candidate(number)
        assert candidate.branch.endswith(candidate.commit)
        await queue.report(candidate.branch, "failure")
        await queue.ended(number)
        assert (await queue.pull(number)).last_wish is None


async def check_without_a_queue(t):
    number = await t.propose("topic")
    repository = await data(t.bob, ON_WEB % "autoMergeAllowed mergeQueue{id}")
    assert repository == {"autoMergeAllowed": True, "mergeQueue": None}

    # Renovate would otherwise merge before CI has begun.
    for rule in ({}, {"approvals": 0}, {"approvals": 1, "skip_review": ["bob"]}):
        await t.protect(**{"approvals": None, **rule})
        assert "clean status" in await error(t.bob, await mutation(t, ENABLE, number))
    await t.protect(approvals=1, skip_review=None)

    assert "FORBIDDEN" in await error(t.rita, await mutation(t, ENABLE, number))
    stale = await mutation(t, ENABLE, number, f'expectedHeadOid:"{await t.tip()}"')
    assert "Head branch was modified" in await error(t.bob, stale)
    await data(t.bob, await mutation(t, ENABLE, number, 'mergeMethod:SQUASH,commitHeadline:"Go"'))
    fields = "isInMergeQueue autoMergeRequest{mergeMethod commitHeadline enabledBy{login}}"
    assert await pull(t.rita, fields) == {
        "isInMergeQueue": False,
        "autoMergeRequest": {
            "mergeMethod": "SQUASH",
            "commitHeadline": "Go",
            "enabledBy": {"login": "bob"},
        },
    }
    validate("AutoMerge", (await t.rita.get("pulls"))[0]["auto_merge"])

    assert "FORBIDDEN" in await error(t.rita, await mutation(t, DISABLE, number))
    for _ in range(2):
        await data(t.dave, await mutation(t, DISABLE, number))
    shown = await t.bob.get("pulls/1")
    assert shown["auto_merge"] is None
    assert shown["auto_merge_ended"]["cause"] == "cancelled"


async def check_with_a_queue(t, queue):
    assert (await data(t.rita, ON_WEB % "mergeQueue{id}"))["mergeQueue"]
    assert await data(t.bob, ON_WEB % 'mergeQueue(branch:"topic"){id}') == {"mergeQueue": None}
    number = await queue.ready("queued")
    await data(t.bob, await mutation(t, ENABLE, number, "mergeMethod:SQUASH"))
    candidate = await queue.candidate(number)

    fields = "isInMergeQueue isMergeQueueEnabled mergeQueueEntry{position headCommit{oid}}"
    assert await pull(t.bob, fields, number) == {
        "isInMergeQueue": True,
        "isMergeQueueEnabled": False,
        "mergeQueueEntry": {"position": 1, "headCommit": {"oid": candidate.commit}},
    }
    assert (await read_as_gh(t.bob, number))["isInMergeQueue"] is False

    again = await mutation(t, "enqueuePullRequest", number, fields="mergeQueueEntry{position}")
    assert await data(t.bob, again) == {"mergeQueueEntry": {"position": 1}}
    await queue.report(candidate.commit)
    assert (await queue.landed(number)).method == "squash"
    assert "already merged" in await error(t.bob, await mutation(t, DISABLE, number))


async def check_that_gh_waits(t, queue):
    """``gh pr merge --auto`` merges directly whatever it is told is clean."""

    async def state(api, number, **options):
        return (await read_as_gh(api, number, **options))["mergeStateStatus"]

    await t.protect(bypass=["admin"], skip_review=["admin"])
    untested = await t.propose("untested")
    assert await state(t.ada, untested) == "UNKNOWN"
    assert await state(t.ada, untested, fields="mergeStateStatus") == "CLEAN"
    assert await state(t.bob, untested) == "BLOCKED"

    first, second = [await queue.ready(name) for name in ("first", "second")]
    assert await state(t.ada, second) == "CLEAN"
    await queue.ask(first)
    await queue.candidate(first)
    assert await state(t.bob, second) == "UNKNOWN"


@pytest.mark.long
async def test_automatic_merges_stay_allowed_and_terraform_reads_its_own_value(tmp_path):
    async def allowed(method, body=None, **headers):
        return (await t.ada(method, REPOSITORY, body, 200, **headers)).json["allow_auto_merge"]

    async with team(tmp_path) as t:
        assert await allowed("GET", accept=TERRAFORM) is False
        for value in (True, False):
            assert await allowed("PATCH", {"allow_auto_merge": value}, accept=TERRAFORM) is value
            assert await allowed("GET") is True
        assert await allowed("PATCH", {"allow_auto_merge": True}) is True
        refused = await t.ada("PATCH", REPOSITORY, {"allow_auto_merge": False}, 422)
        assert "set allow_auto_merge to true" in refused.json["message"]

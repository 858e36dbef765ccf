"""CI gets a proposal only once a writer has released its commit for building."""

import pytest
from githubkit.webhooks import parse

from tests.support.github import WEB, Api
from tests.support.hooks import Hooks, short_pauses  # noqa: F401
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.page_forms import visit
from tests.support.proposers import Proposer
from tests.support.pulls import team
from tests.support.values.access import tokens
from tests.unit.service.delivery.hook_cluster import TARGET

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries", "short_pauses")]

PASSED = {"context": "ci", "state": "success"}
PAGE = f"/{WEB}/pull/1"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path, hook_targets=(TARGET,)) as made:
        made.proposer = Proposer(made)
        yield made


async def push(t, by=None):
    return await t.proposer.propose(by=by, content=t.proposer.head)


async def release(by, commit, status=200):
    return (await by("PUT", "pulls/1/release", {"sha": commit}, status)).json


async def pull_refs(by, prefix):
    argument = f"ref-prefix {prefix}\n"
    request = f"0014command=ls-refs\n0001{len(argument) + 4:04x}{argument}0000".encode()
    headers = {"Git_Protocol": "version=2", "Content_Type": "application/x-git-upload-pack-request"}
    return (await by("POST", f"/{WEB}.git/git-upload-pack", request, **headers)).body.decode()


async def test_only_hooks_for_people_hear_of_a_commit_before_its_release(t):
    hooks = Hooks(t.site)
    for name, format_ in {"ci": "github", "own": None, "chat": "slack"}.items():
        await hooks.add(name, format_)
    unreleased = [await push(t)]
    await t.rita("POST", "issues/1/comments", {"body": "/retest"}, 201)
    for change in ({"state": "closed"}, {"state": "open", "title": "Build me"}):
        await t.rita("PATCH", "pulls/1", change)
    first = await push(t)
    await release(t.carol, first)
    await release(t.dave, first)
    second = await push(t)
    await t.review(1)
    await release(t.carol, second)
    unreleased.append(await push(t))
    await t.rita("PATCH", "pulls/1", {"state": "closed"})
    await hooks.settle()

    told = [(each["action"], each["pull_request"]["head"]["sha"]) for each in hooks.bodies("ci")]
    assert told == [("opened", first), ("synchronize", second), ("closed", second)]
    assert hooks.bodies("ci")[1]["before"] == first
    own = [each["data"]["pull_request"] for each in hooks.bodies("own")]
    assert [each["head_commit"] for each in own] == [first, second, second]
    assert all(each["proposal"] for each in own)
    for posted in hooks.posts("ci"):
        parse("pull_request", posted.body)
        assert not any(commit.encode() in posted.body for commit in unreleased)
    lines = [each["text"] for each in hooks.bodies("chat")]
    assert "rita opened #1" in lines[0]
    assert sum("carol let CI build #1" in line for line in lines) == 2


async def test_a_proposal_comes_from_a_fork_by_every_field_that_ci_compares(t):
    await push(t)
    shown = await t.carol.get("pulls/1")
    head = shown["head"]
    assert head["repo"]["fork"]
    assert (head["ref"], head["label"]) == ("refs/pull/1/head", "rita:fix")
    assert head["user"]["login"] == head["repo"]["owner"]["login"] == "rita"
    for field in ("id", "node_id", "name", "full_name"):
        assert head["repo"][field] != shown["base"]["repo"][field]

    await t.branch("fix")
    fields = "isCrossRepository headRefName headRef{name} headRepositoryOwner{login}"
    query = f'{{repository(owner:"acme",name:"web"){{pullRequest(number:1){{{fields}}}}}}}'
    answer = await t.carol("POST", "/api/graphql", {"query": query})
    assert answer.json["data"]["repository"]["pullRequest"] == {
        "isCrossRepository": True,
        "headRefName": "fix",
        "headRef": None,
        "headRepositoryOwner": {"login": "rita"},
    }


async def test_the_credentials_of_ci_get_only_a_released_head(t):
    limited = {"limited": tokens("limited", "write")["write"] | {"refs": ["refs/heads/nothing/*"]}}
    await t.site.edit(
        {
            WEB: {"tokens": tokens("web", "write")},
            "bob": {"tokens": tokens("bob", "read") | limited},
        }
    )
    await t.protect(statuses=["ci"], reporters=["dave"])
    secrets = ("web-write", "bob-read", "limited-write")
    jobs = [t.dave, *(Api(t.site, token=each) for each in secrets)]

    async def check(head, *, is_released):
        for job in jobs:
            assert bool(await job.get("pulls")) == is_released
            assert bool((await job.get("pulls/search?q=is:open"))["items"]) == is_released
            for path in ("pulls/1", "pulls/1/commits", "pulls/1/files", "issues/1"):
                await job("GET", path, status=200 if is_released else 403)
            assert (head in await pull_refs(job, "refs/pull/1/head")) == is_released
        assert (head in await pull_refs(t.carol, "refs/pull/")) == is_released
        assert head in await pull_refs(t.carol, "refs/pull/1/head")
        (listed,) = await t.carol.get("pulls")
        assert listed["proposal"]["awaits_release"] != is_released

    first = await push(t)
    await check(first, is_released=False)
    await release(t.carol, first)
    await check(first, is_released=True)
    second = await push(t)
    await check(second, is_released=False)
    await t.rita("PATCH", "pulls/1", {"state": "closed"})
    assert second not in await pull_refs(t.dave, "refs/pull/1/head")


async def test_only_another_writers_account_releases_and_only_the_head_that_it_names(t, capsys):
    await t.site.edit({WEB: {"tokens": tokens("web", "write")}})
    first = await push(t, t.bob)
    head = await push(t, t.bob)
    for by in (t.bob, t.rita, Api(t.site, token="web-write")):
        await release(by, head, 403)
    await release(t.carol, first, 409)
    for unclear in ("", head[:12]):
        await release(t.carol, unclear, 422)
    number = await t.propose("topic")
    await t.carol("PUT", f"pulls/{number}/release", {"sha": await t.tip("topic")}, 422)
    assert (await t.carol.get("pulls/1"))["proposal"]["released_sha"] is None

    async with terminal(t.site, capsys) as shell:
        done = await shell.run(f"proposal release {WEB} 1 {head}", token=t.tokens["carol"])
    assert f"released {head[:12]} of #1" in done.out
    assert (await t.carol.get("pulls/1"))["proposal"]["released_by"]["login"] == "carol"


async def test_the_authors_statuses_are_refused_and_earlier_ones_do_not_count(t):
    await t.protect(approvals=1, statuses=["ci"])
    await t.branch("topic")
    head = await t.write("topic", "fix", "1\n")
    await t.bob("POST", f"statuses/{head}", PASSED, 201)
    await t.proposer.clone.fetch(t.bob, head)
    assert await t.proposer.push(by=t.bob, commit=head) == ""
    await t.review(1)

    await t.bob("POST", f"statuses/{head}", PASSED, 403)
    await t.bob("POST", f"statuses/{t.proposer.main}", PASSED, 201)
    assert "ci is missing" in (await t.carol("PUT", "pulls/1/merge", {}, 405)).json["message"]
    await t.dave("POST", f"statuses/{head}", PASSED, 201)
    await t.carol("PUT", "pulls/1/merge", {})


async def test_an_automatic_merge_releases_nothing_and_gets_its_candidate_after_a_release(t):
    await t.protect(**STRICT)
    queue = Queue(t)
    head = await push(t, t.bob)
    await t.review(1)
    await queue.report(head)
    await queue.ask(1, who="carol")
    # The queue has passed over the proposal once a later pull request has its candidate.
    later = await queue.ready("topic")
    await queue.ask(later)
    await queue.report((await queue.candidate(later)).commit)
    await queue.once(later, lambda pull: pull.evidence)
    assert not (await queue.pull(1)).intent.is_queued

    page = await visit(t, "carol", PAGE)
    assert f"Checks wait until a writer releases {head[:7]} for building" in page.words
    assert "needs a release" in page.words
    assert "Release for building" not in (await visit(t, "bob", PAGE)).words
    page = await page.press("Release for building")
    assert f"carol released {head[:7]} for building" in page.words
    assert "Checks wait" not in page.words

    candidate = await queue.candidate(1)
    await t.bob("POST", f"statuses/{candidate.commit}", PASSED, 403)
    await queue.report(candidate.commit)
    await queue.once(1, lambda pull: pull.evidence)
    times = await t.ada.get(f"/repos/{WEB}/reviews")
    rows = (await t.ada.get(f"/repos/{WEB}/reviews?branch=main&cursor={times['next']}"))["rows"]
    assert [each["released_by"] for each in rows if each["request"]] == [None, "carol"]


async def test_a_page_does_not_release_a_commit_that_it_has_not_shown(t):
    await push(t)
    page = await visit(t, "carol", PAGE)
    await push(t)
    page = await page.press("Release for building")
    assert page.status == 409
    assert (await t.carol.get("pulls/1"))["proposal"]["released_sha"] is None

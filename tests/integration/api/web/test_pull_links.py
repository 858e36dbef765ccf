"""A push, and the pages of branches, comparisons and commits, lead to pull requests."""

import re

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.diagnose.drill.push import ZERO
from node.common.ports.objects import EMPTY_PACK
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.fixture
async def t(tmp_path, monkeypatch):
    monkeypatch.setattr("api.git.pull_hints.WAIT_S", 60.0)
    async with team(tmp_path) as made:
        yield made


async def browser(t, name):
    visitor = t.site.stranger()
    await visitor.post("/-/sign-in", {"token": t.tokens[name]})
    return visitor


async def push(t, *commands):
    """Returns what git shows, without the line about the version."""
    lines = [" ".join(each) for each in commands]
    lines[0] += "\0report-status side-band-64k"
    body = b"".join(pkt(each.encode()) for each in lines) + FLUSH_PKT
    body += EMPTY_PACK if any(new != ZERO for _, new, _ in commands) else b""
    headers = t.bob.headers | {"Content-Type": "application/x-git-receive-pack-request"}
    answer = await ask(t.bob.app, "POST", f"/{WEB}.git/git-receive-pack", body, headers)
    said = re.findall("\x02(.*)\n", answer.body.decode())
    return [re.sub(r"http://[^/]+", "", each) for each in said if "committed on" not in each]


async def test_a_push_shows_the_link_to_its_request(t):
    root = await t.tip()
    await t.branch("work")
    one = await t.write("work", "one", "1\n")
    two = await t.write("work", "two", "2\n")

    assert await push(t, (ZERO, one, "refs/heads/fix/#ü")) == [
        "Open a pull request for fix/#ü:",
        "  /acme/web/pull/new/fix/%23%C3%BC",
    ]
    await t.open("fix/#ü")
    assert await push(t, (one, two, "refs/heads/fix/#ü")) == [
        "See pull request #1 for fix/#ü:",
        "  /acme/web/pull/1",
    ]
    refused = await push(t, (root, two, "refs/heads/main"))
    assert refused[1:] == [f"  git push origin {two[:12]}:refs/heads/change-{two[:7]}"]

    assert await push(t, (two, ZERO, "refs/heads/fix/#ü")) == []
    assert await push(t, (ZERO, one, "refs/tags/v1")) == []
    assert await push(t, (ZERO, root, "refs/heads/same")) == []
    assert await push(t, *((ZERO, one, f"refs/heads/{at}") for at in range(4))) == []
    assert await push(t, (root, one, "refs/heads/work")) == []  # refused, because it is stale
    await t.protect(skip_review=["bob"])
    assert await push(t, (root, one, "refs/heads/main")) == []


async def test_branches_and_comparisons_lead_to_requests_and_advise_no_refused_push(t):
    await t.propose("open")
    await t.branch("a-->b")
    await t.write("a-->b", "new", "1\n")
    bob = await browser(t, "bob")
    rita = await browser(t, "rita")

    listed = (await bob.get(f"/{WEB}/refs")).body.decode()
    assert re.findall(r'href="/acme/web/pull/([^"]+)', listed).count("new/a--%3Eb") == 1
    assert "Pull request #1" in await rita.reads(f"/{WEB}/refs")
    assert "New pull request" not in await rita.reads(f"/{WEB}/refs")

    opened = await bob.reads(f"/{WEB}/compare/open")
    assert "See pull request #1 main moves only by the merge of a pull request." in opened
    assert "git push" not in opened
    compared = f"/{WEB}/compare/main...a--%3Eb"
    assert "New pull request" in await bob.reads(compared)
    await t.protect(skip_review=["bob"])
    assert "git pull --no-rebase origin 'a-->b' git push" in await bob.reads(compared)
    assert "git push" not in await rita.reads(compared)

    await t.write("main", "other", "1\n")
    await t.protect(approvals=None, statuses=["ci"])
    assert "git push" not in await bob.reads(compared)
    await t.protect(statuses=None, push=["admin"])
    assert "git push" not in await bob.reads(compared)


@pytest.mark.long
async def test_every_landed_commit_links_to_its_request_and_no_other_does(t):
    rita = await browser(t, "rita")
    expected = {await t.tip(): []}
    for method in ("merge", "squash", "rebase"):
        await t.branch(method)
        await t.protect(skip_review=["bob"])
        expected[await t.write("main", f"before-{method}", "1\n")] = []
        await t.write(method, f"{method}-1", "1\n")
        await t.write(method, f"{method}-2", "2\n")
        number = await t.open(method, title=f"<b>{method}")
        await t.land(number, method)
        landed = {each["sha"] for each in await t.ada.get("commits")} - expected.keys()
        assert len(landed) == {"merge": 3, "squash": 1, "rebase": 2}[method]
        expected |= {commit: [f"#{number}: <b>{method}"] for commit in landed}

    for commit, requests in expected.items():
        said = await rita.reads(f"/{WEB}/commit/{commit[:10]}")
        assert re.findall(r"into main by pull request (#\d: \S+)", said) == requests, said[:200]

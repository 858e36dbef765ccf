"""The candidates of a merge queue, wherever else branches are written, copied or listed."""

import asyncio
import json
import re
from unittest.mock import patch

import pytest
from githubkit.webhooks import parse

from node.protocol.model.candidate_refs import CANDIDATE_PREFIX
from node.protocol.model.metadata_refs import CANDIDATE_MARKERS_PREFIX
from node.protocol.model.names import RepositoryName
from node.records.access.hooks.hooks import Hook
from node.service.delivery.mirrors.history import selection_of
from node.service.read.reads import Consistency
from tests import ROOT
from tests.support.github import WEB, file
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import team
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

OLDER = "gh-readonly-queue/older"
FROM_GITHUB = f"gh-readonly-queue/main/pr-1-{'a' * 40}"


async def queued(t, head="topic"):
    """Returns the queue, and the candidate of a new pull request."""
    queue = Queue(t)
    await t.protect(**STRICT)
    number = await queue.ready(head)
    await queue.ask(number)
    return queue, await queue.candidate(number)


async def branch_as_before(t, *names):
    """Creates branches as release 0.9.0 did."""
    with patch("node.service.write.pusher.refusal_of", return_value=""):
        for name in names:
            await t.branch(name)


async def run_git(*words, **options):
    return await asyncio.to_thread(git, *map(str, words), **options)


async def reserved_in(repository):
    listed = await run_git("ls-remote", repository, f"{CANDIDATE_PREFIX}*")
    return sorted(listed.decode().split()[1::2])


async def test_only_the_cluster_writes_a_candidate_and_no_rule_stops_it(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        queue, candidate = await queued(t)
        branch = candidate.branch
        head = await t.tip("topic")
        refused = [
            ("PATCH", f"git/refs/heads/{branch}", {"sha": head, "force": True}),
            ("DELETE", f"git/refs/heads/{branch}", None),
            ("POST", "git/refs", {"ref": "refs/heads/GH-readonly-queue/x", "sha": head}),
            ("POST", "git/refs", {"ref": f"refs/tags/{branch}", "sha": head}),
            ("POST", "releases", {"tag_name": branch}),
            ("PUT", "contents/more", file(branch=branch)),
            ("PATCH", f"/api/v3/repos/{WEB}", {"default_branch": branch}),
            ("POST", "pulls", {"title": "From", "head": branch, "base": "main"}),
            ("POST", "pulls", {"title": "Into", "head": "topic", "base": branch}),
        ]
        for method, path, body in refused:
            answer = await t.ada(method, path, body, 422)
            assert b"the merge queue" in answer.body, path
        restoring = {"ref": "refs/heads/gh-readonly-queue", "to": head, "expected": None}
        answer = await t.ada("POST", f"/repos/{WEB}/restore-ref", restoring, 409)
        assert b"the merge queue" in answer.body

        clone = tmp_path / "clone"
        await run_git("clone", "--bare", shell.remote(WEB), clone)
        await run_git("branch", "-D", branch, cwd=clone)
        await run_git("push", "--mirror", cwd=clone)
        assert await queue.branches() == [f"refs/heads/{branch}"]

        admin = await t.site.account("eve", admin=True)
        for page in ("", "/branches", "/pull/new/main", "/settings", f"/commit/{candidate.commit}"):
            assert "gh-readonly-queue" not in await admin.reads(f"/{WEB}{page}"), page

        closed = {"push": [], "force": [], "approvals": 1, "strict": True}
        await t.site.edit({WEB: {"protect": {"refs/heads/gh-*": closed}}})
        second = await queue.ready("second")
        await queue.ask(second)
        for each in (candidate, await queue.candidate(second)):
            await queue.report(each.commit)
        await queue.landed(second)
        assert not await queue.branches()


@pytest.mark.long
async def test_a_copy_keeps_older_branches_even_with_the_name_of_a_candidate(tmp_path, capsys):
    older = [f"refs/heads/{FROM_GITHUB}", f"refs/heads/{OLDER}"]
    async with team(tmp_path / "here") as t, terminal(t.site, capsys) as shell:
        await branch_as_before(t, OLDER, FROM_GITHUB)
        await queued(t)
        stored = await reserved_in(shell.remote(WEB))
        assert len(stored) == 3
        admin = await t.site.account("eve", admin=True)
        assert OLDER in await admin.reads(f"/{WEB}/branches")

        await shell.run(f"repo fork {WEB} acme/fork")
        assert await reserved_in(shell.remote("acme/fork")) == older
        for name, options in (("new", ""), ("new", ""), ("by-id", "--id")):
            await shell.run(f"repo export {WEB} {tmp_path / name} {options}")
            # A fetch cannot tell the candidate from an older branch.
            assert await reserved_in(tmp_path / name) == (older if options else stored)

        copy = f"repo import {shell.remote(WEB)} acme/imported"
        assert "rename in the source" in (await shell.run(copy, code=1)).err
        await shell.run(f"{copy} --skip-invalid-refs")
        assert not await reserved_in(shell.remote("acme/imported"))

        await shell.run(f"backup {tmp_path / 'saved'}")
        async with site(tmp_path / "there") as there, terminal(there, capsys) as other:
            await other.run(f"restore {tmp_path / 'saved'}")
            assert await reserved_in(other.remote(WEB)) == older


async def test_a_script_finds_the_changed_files_from_the_end_of_the_name(tmp_path):
    async with team(tmp_path) as t:
        _, first = await queued(t, "first")
        _, second = await queued(t, "second")
        assert first.branch == f"gh-readonly-queue/main/pr-1-{await t.tip()}"
        base = second.branch.rpartition("-")[2]
        compared = await t.bob.get(f"compare/{base}...{second.commit}")
        assert [each["filename"] for each in compared["files"]] == ["second"]


async def test_the_manuals_status_of_jenkins_passes_the_queue(tmp_path):
    """The calls are those of the plugin GitHub Branch Source, which discovers all branches."""
    recipe = (ROOT / "docs/use/ci.md").read_text().partition("## Jenkins")[2]
    (required,) = re.findall(r"Require `(\S+)`", recipe)

    async def build(branch):
        commit = (await t.dave.get(f"branches/{branch}"))["commit"]["sha"]
        files = await t.dave.get(f"contents/?ref=refs/heads/{branch}")
        assert "Jenkinsfile" in [each["path"] for each in files]
        for state in ("pending", "success"):
            await queue.report(commit, state, context="continuous-integration/jenkins/branch")
        return commit

    async with team(tmp_path) as t:
        await t.protect(**STRICT | {"statuses": [required]})
        queue = Queue(t)
        number = await t.propose("topic", "Jenkinsfile")
        await t.review(number)
        await queue.ask(number)
        await build("topic")
        built = await build((await queue.candidate(number)).branch)
        assert (await queue.landed(number)).commit == built


async def test_a_late_result_does_not_pass_the_next_candidate_with_the_same_name(tmp_path):
    async with team(tmp_path) as t:
        queue, first = await queued(t)
        await queue.cancel(1)
        await queue.ask(1, "merge")
        second = await queue.candidate(1)
        assert second.branch == first.branch

        await queue.report(first.commit)
        passed = {"context": "ci", "state": "success"}
        for name in (first.branch, f"refs/heads/{first.branch}"):
            await t.dave("POST", f"statuses/{name}", passed, 422)
        await queue.idle()
        assert (await queue.pull(1)).is_open


async def test_a_candidate_from_github_is_not_overwritten_and_can_be_deleted(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)
        number = await queue.ready("topic")
        imported = f"gh-readonly-queue/main/pr-{number}-{await t.tip()}"
        with patch("node.service.write.pusher.refusal_of", return_value=""):
            await t.branch(imported, "topic")
        await queue.ask(number)
        assert f"{imported} is in the way" in (await queue.ended(number)).detail

        await t.bob("DELETE", f"git/refs/heads/{imported}", status=204)
        await queue.ask(number)
        await queue.report((await queue.candidate(number)).commit)
        await queue.landed(number)
        register = await t.site.service.reads.read(RepositoryName.parse(WEB), Consistency.LOCAL)
        assert not [ref for ref in register.refs if ref.startswith(CANDIDATE_MARKERS_PREFIX)]


async def test_an_older_branch_that_is_in_the_way_is_named_and_can_be_deleted(tmp_path):
    async with team(tmp_path) as t:
        await branch_as_before(t, "gh-readonly-queue")
        await t.write("gh-readonly-queue", "more", "1\n")
        await t.protect(**STRICT)
        queue = Queue(t)
        number = await queue.ready("topic")
        await queue.ask(number)
        assert "'refs/heads/gh-readonly-queue' exists" in (await queue.ended(number)).detail

        await t.branch("renamed", "gh-readonly-queue")
        await t.bob("DELETE", "git/refs/heads/gh-readonly-queue", status=204)
        await queue.ask(number)
        await queue.candidate(number)


@pytest.mark.long
async def test_hooks_get_push_and_merge_group(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.05)

    async def add(name, format_, event, **fields):
        url = f"{TARGET}/{name}"
        await t.site.service.hooks.add(OPERATOR, name, url, [WEB], format_, [event], **fields)

    async def settle():
        sender = t.site.cluster[A].runtime.placement.hooks
        await sender._follow_newest()
        await until(lambda: not sender.backlogs.waiting(None), every_s=0.02)

    def posts(name):
        return [each for each in t.site.cluster.receiver.taken if each.url == f"{TARGET}/{name}"]

    def bodies(name):
        return [json.loads(each.body) for each in posts(name)]

    async with team(tmp_path, hook_targets=(TARGET,)) as t:
        await add("pushes", "github", "push")
        for format_ in ("github", "slack", None):
            await add(format_ or "own", format_, "merge_group", refs=["refs/heads/main"])
        await add("other", "github", "merge_group", refs=["refs/heads/develop"])
        queue, first = await queued(t, "first")
        _, second = await queued(t, "second")
        await settle()
        await queue.cancel(1)
        third = await queue.candidate(2, on=first.parent)
        await settle()
        await queue.report(third.commit)
        await queue.landed(2)
        await settle()

        events = [parse("merge_group", each.body) for each in posts("github")]
        told = [
            (each.merge_group.head_commit.id, each.action, getattr(each, "reason", None))
            for each in events
        ]
        assert told == [
            (first.commit, "checks_requested", None),
            (second.commit, "checks_requested", None),
            (first.commit, "destroyed", "dequeued"),
            (second.commit, "destroyed", "invalidated"),
            (third.commit, "checks_requested", None),
            (third.commit, "destroyed", "merged"),
        ]
        group = events[1].merge_group
        assert (group.head_ref, group.head_sha) == (f"refs/heads/{second.branch}", second.commit)
        assert (group.base_ref, group.base_sha) == ("refs/heads/main", first.commit)
        assert len({each.headers["X-GitHub-Delivery"] for each in posts("github")}) == 6
        assert {each.headers["X-GitHub-Event"] for each in posts("github")} == {"merge_group"}

        assert bodies("own")[-1]["data"]["candidate"]["reason"] == "merged"
        assert "of #2 was removed (merged)" in bodies("slack")[-1]["text"]
        assert not posts("other")
        created = {each["after"] for each in bodies("pushes") if each["created"]}
        assert created >= {first.commit, second.commit, third.commit}


def test_a_mirror_sends_an_older_branch_and_no_candidate():
    is_sent = selection_of(
        Hook("https://example.org/{name}", ("*",), "ada", 0, format="mirror", owned=True)
    )
    assert is_sent(f"refs/heads/{OLDER}")
    assert not is_sent(f"refs/heads/{FROM_GITHUB}")

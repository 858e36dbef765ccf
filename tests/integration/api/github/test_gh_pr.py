"""Runs every ``gh pr`` command that a review needs, with the current gh, against four nodes.
Each connection goes to the next node, and one of them has no copy of the repository."""

import asyncio
import json
import re
from base64 import b64encode
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from api.github.root import EXCLUDED
from node.service.records.access_edits import TokenRequest
from tests import ROOT
from tests.support.gh import HOST, Gh, load_balancer
from tests.support.github import Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import OPERATOR
from tests.support.values.certificates import certify

GH = ROOT / ".venv/gh/bin/gh"
URL = f"https://{HOST}/acme/app"
ROLES = {"ada": "admin", "bob": "write", "carol": "write", "rita": "read"}
QUEUE_RULE = {"strict": True, "code_owners": True}

pytestmark = [
    pytest.mark.long,
    pytest.mark.loopback_only,
    pytest.mark.skipif(not GH.exists(), reason="the current gh is not installed: run tools/gh"),
]


@asynccontextmanager
async def team(tmp_path):
    """Yields the site, a function that edits its records, and each person's gh."""
    certificate, key = certify(tmp_path, timedelta(days=1), HOST)
    async with (
        forwarding_site(tmp_path, public_url=f"https://{HOST}") as here,
        load_balancer(here, certificate, key) as proxy,
    ):

        async def edit(patch):
            await here.edit(patch)
            for node in here.cluster.nodes:
                await here.cluster[node].service.access.require_fresh()

        async def person(name):
            await edit({name: {"kind": "user"}})
            request = TokenRequest(name, "gh", "all", None, False)
            token = (await here.service.edits.create_token(OPERATOR, request)).secret
            (tmp_path / name).mkdir()
            gh = Gh(GH, tmp_path / name, proxy, certificate)
            await gh(f"auth login --hostname {HOST} --with-token", token)
            await gh("auth setup-git")
            await gh.git(f"config --global user.name {name}")
            await gh.git(f"config --global user.email {name}@example.org")
            return gh

        ada, bob, carol, rita, eve = [await person(name) for name in (*ROLES, "eve")]
        await edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        await ada("repo create acme/app --private --add-readme")
        rule = {"approvals": 1, "statuses": ["ci"]}
        await edit({"acme/app": {"grants": ROLES, "protect": {"refs/heads/main": rule}}})
        for each in (bob, carol, rita):
            await each("repo clone acme/app")
            each.folder /= "app"
        yield here, edit, (ada, bob, carol, rita, eve)


async def test_a_team_chooses_how_it_merges_with_gh(tmp_path):
    async with team(tmp_path) as (_, edit, (ada, bob, carol, *_)):
        await choose_how_to_merge(ada, bob, carol, edit)


async def test_gh_finds_a_template_that_its_clone_lacks_and_an_owners_pull_requests(tmp_path):
    async with team(tmp_path) as (_, edit, (ada, bob, carol, *_)):
        await edit({"acme/app": {"protect": None}})
        content = b64encode(b"How can it be undone?\r\n").decode()
        path = "repos/acme/app/contents/.github/pull_request_template.md"
        await ada(f"api -X PUT {path} -f message=Add -f content={content}")
        await bob.git("switch -c topic")
        await bob.git("commit --allow-empty -m Work")
        await bob.git("push -u origin topic")
        bob.environment |= {"GH_EDITOR": "true", "TERM": "dumb"}
        await bob.in_terminal("pr create --editor --title Work --template pull_request_template.md")
        assert "How can it be undone?" in await carol("pr view 1 --json body")
        assert "Work" in await carol("pr list --search org:acme")


async def test_a_team_reviews_and_merges_with_gh(tmp_path):
    async with team(tmp_path) as (here, edit, (ada, bob, carol, rita, eve)):
        await create(bob)
        await find(bob, carol, eve)
        await discuss(bob, carol, rita)
        await merge(bob, carol, rita)
        await close_and_reopen(bob, carol)
        await read_later_pages(bob, Api(here, token=(await bob("auth token")).strip()))
        await edit({"acme/app": {"protect": {"refs/heads/main": QUEUE_RULE}}})
        await merge_when_ready(ada, bob, carol)
        await use_other_commands(ada)
        assert here.forwarded


async def test_a_reader_proposes_and_a_writer_checks_it_out_with_gh(tmp_path):
    async with team(tmp_path) as (_, _, (_, bob, carol, rita, _)):
        await commit(rita, "typo", push="origin HEAD:refs/for/main/fix")
        assert "rita:fix" in await bob("pr list")
        assert "rita" in await bob.in_terminal("pr view rita:fix")
        await rita("pr edit 1 --title Typo --add-reviewer carol")
        await rita("pr close 1")
        await rita("pr reopen 1")

        await bob("pr checkout 1")
        assert await bob.git("rev-parse HEAD") == await rita.git("rev-parse HEAD")
        assert await bob("pr view --json title --jq .title") == "Typo\n"
        await commit(rita, "typo", "2\n", push="origin HEAD:refs/for/main/fix")
        await bob.git("pull")
        head = await bob.git("rev-parse HEAD")
        assert head == await rita.git("rev-parse HEAD")

        await report(bob, head, "ci", "success")
        await carol("pr review 1 --approve")
        await bob("pr merge 1 --squash --delete-branch")
        assert await field(bob, 1, "state") == "MERGED"


async def commit(gh, name, text="1\n", push="-u origin HEAD"):
    (gh.folder / name).write_text(text)
    await gh.git(f"add {name}")
    await gh.git(f"commit -m 'Write {name}' -m 'It was missing.'")
    await gh.git(f"push {push}")
    return await gh.git("rev-parse HEAD")


async def branch(gh, name):
    await gh.git(f"switch --no-track -c {name} origin/main")
    return await commit(gh, name.replace("/", "-"))


async def field(gh, number, name):
    return json.loads(await gh(f"pr view {number} --json {name}"))[name]


async def report(gh, head, context, state):
    await gh(f"api repos/acme/app/statuses/{head} -f context={context} -f state={state}")


async def repeated(read):
    """Returns the first true result."""
    async with asyncio.timeout(60):
        while True:
            if found := await read():
                return found
            await asyncio.sleep(0.2)


async def create(bob):
    await branch(bob, "feature/search")
    assert "not found" in await bob("pr create --fill --label bug", fails=True)
    assert "not found" in await bob("pr create --fill --milestone v1", fails=True)
    assert "not found" in await bob("pr create --fill --project Plan", fails=True)
    assert "not found" in await bob("pr create --fill -r nobody", fails=True)
    assert "not found" in await bob("pr create --fill -r acme/leads", fails=True)
    created = await bob("pr create -t 'Add a search' -b 'With a blue box' --draft -r carol")
    assert f"{URL}/pull/1" in created
    assert "already exists" in await bob("pr create --fill", fails=True)

    await branch(bob, "second")
    assert EXCLUDED in await bob("pr create --fill --assignee bob", fails=True)
    await bob.git("switch feature/search")


async def find(bob, carol, eve):
    await carol.lists("pr list", "1", "2")
    await carol.lists("pr list --author bob --draft", "1")
    await carol.lists("pr list --author @me")
    await carol.lists("pr list --head second --base main", "2")
    await carol.lists("pr list --search 'blue review-requested:@me'", "1")
    await carol.lists("pr list --label bug")
    assert "cannot search for" in await carol("pr list --search status:success", fails=True)
    assert "Could not resolve to a Repository" in await eve("pr list -R acme/app", fails=True)

    assert re.search(r"Current branch\s+#1  Add a search", await bob("pr status"))
    assert re.search(r"review from you\s+#1  Add a search", await carol("pr status"))
    viewed = await carol(f"pr view {URL}/pull/1")
    assert "carol (Requested)" in viewed
    assert "With a blue box" in viewed
    assert "+++ b/feature-search" in await carol("pr diff 1")
    assert await carol("pr diff second --name-only") == "second\n"
    assert "Subject: [PATCH] Write second" in await carol("pr diff 2 --patch")

    # gh names the fields that it knows if it is given none.
    names = re.findall(r"^  (\w+)$", await carol("pr view 1 --json", fails=True), re.MULTILINE)
    # gh itself does not ask for classic projects when it views a request.
    everything = ",".join(name for name in names if name != "projectCards")
    shown = json.loads(await carol(f"pr view 1 --json {everything}"))
    assert await carol("pr list -L 1 --json projectCards") == '[{"projectCards":[]}]\n'
    assert [each["path"] for each in shown["files"]] == ["feature-search"]
    assert [each["messageBody"] for each in shown["commits"]] == ["It was missing."]
    assert shown["mergeStateStatus"] == "DRAFT"
    assert json.loads(await carol(f"pr list --json {everything}"))[1] == shown
    assert json.loads(await bob(f"pr status --json {everything}"))["currentBranch"] == shown


async def discuss(bob, carol, rita):
    assert "still a draft" in await bob("pr merge --squash", fails=True)
    await bob("pr ready")
    assert await field(bob, 1, "isDraft") is False
    await bob("pr ready --undo")
    assert await field(bob, 1, "isDraft") is True
    await bob("pr ready")
    await bob("pr edit --title 'Add a search box' --add-reviewer rita")
    assert await field(bob, 1, "title") == "Add a search box"

    assert f"{URL}/pull/1#issuecomment-" in await rita("pr comment 1 -b Frist")
    await rita("pr comment 1 --edit-last -b First")
    await bob("pr comment -b Mistake")
    await bob("pr comment --delete-last --yes")
    assert [each["body"] for each in await field(bob, 1, "comments")] == ["First"]

    await carol("pr checkout 1")
    assert await carol.git("branch --show-current") == "feature/search"
    assert await carol.git("rev-parse HEAD") == await bob.git("rev-parse HEAD")
    await carol("pr review --comment -b 'Reading it'")
    await carol("pr review --request-changes -b 'Make it green'")
    assert "your own pull request" in await bob("pr review --approve", fails=True)
    assert "needs write" in await rita("pr review 1 --approve", fails=True)
    conversation = await bob("pr view --comments")
    assert re.search("(?s)First.*Reading it.*Make it green", conversation)
    assert "Changes requested" in await bob("pr status")


async def merge(bob, carol, rita):
    old = await bob.git("rev-parse HEAD")
    head = await commit(bob, "feature-search", "green\n")
    assert "policy prohibits the merge" in await bob("pr merge --squash -d", fails=True)
    refusal = await bob("pr merge --squash --admin", fails=True)
    assert "Changes are requested by carol" in refusal
    assert "ci is missing" in refusal
    assert "1 approving review" in refusal

    await report(bob, head, "lint", "success")
    assert "ci\tpending" in await bob("pr checks", fails=True)
    await report(bob, head, "ci", "success")
    await report(bob, head, "lint", "failure")
    assert "lint\tfail" in await bob("pr checks", fails=True)
    assert (await bob("pr checks --required")).split("\t")[:2] == ["ci", "pass"]

    assert "read the diff again" in await carol("pr review --approve", fails=True)
    assert "+green" in await carol("pr diff")
    await carol("pr review --approve")
    assert "Approved" in await bob("pr status")
    assert "needs write" in await rita("pr merge 1 --squash", fails=True)
    stale = await bob(f"pr merge --squash --match-head-commit {old}", fails=True)
    assert "Head branch was modified" in stale
    await bob(f"pr merge --squash -d --match-head-commit {head} -t Search -b 'At last'")
    assert await bob.git("log -1 --format=%B main") == "Search\n\nAt last"
    assert await bob.git("branch --show-current") == "main"
    assert await bob.git("ls-remote origin feature/search") == ""
    await bob.lists("pr list --state merged", "1")


async def close_and_reopen(bob, carol):
    await bob("pr close 2 --comment 'Not yet'")
    assert await field(bob, 2, "state") == "CLOSED"
    await bob("pr reopen 2")
    await bob.lists("pr list", "2")

    await branch(bob, "third")
    await bob("pr create --fill")
    assert "already up-to-date" in await bob("pr update-branch")
    assert "rebase it with git" in await bob("pr update-branch 2 --rebase", fails=True)
    assert "branch updated" in await bob("pr update-branch 2")
    assert "already up-to-date" in await bob("pr update-branch 2")
    for number, method, parents in ((2, "--rebase", 1), (3, "--merge", 2)):
        await report(bob, await field(bob, number, "headRefOid"), "ci", "success")
        await carol(f"pr review {number} -a")
        await bob(f"pr merge {number} {method}")
        await bob.git("fetch")
        assert (await field(bob, number, "mergeCommit"))["oid"] == await bob.git(
            "rev-parse origin/main"
        )
        assert len((await bob.git("log -1 --format=%P origin/main")).split()) == parents

    await branch(bob, "fourth")
    await bob("pr create --fill")
    await bob("pr close -d fourth")
    assert await bob.git("ls-remote origin fourth") == ""
    await bob.lists("pr list --state closed", "1", "2", "3", "4")


async def read_later_pages(bob, api):
    """gh asks for these by the request's ID, with other queries."""
    head = await branch(bob, "long")
    await bob("pr create --fill --body-file -", "é" * 65_536)
    path = "/api/v3/repos/acme/app"
    for each in map(str, range(101)):
        await api("POST", f"{path}/issues/5/comments", {"body": each})
        await api("POST", f"{path}/pulls/5/reviews", {"body": each, "event": "COMMENT"})
        await api("POST", f"{path}/statuses/{head}", {"context": each, "state": "success"})
    await report(bob, head, "ci", "success")

    shown = json.loads(await bob("pr view --json body,comments,reviews,statusCheckRollup"))
    assert {name: len(value) for name, value in shown.items()} == {
        "body": 65_536,
        "comments": 101,
        "reviews": 101,
        "statusCheckRollup": 102,
    }
    assert len((await bob("pr checks")).splitlines()) == 102


async def merge_when_ready(ada, bob, carol):
    async def propose(name, text):
        await bob.git(f"switch --no-track -c add-{name} origin/main")
        await report(bob, await commit(bob, name, text), "ci", "success")
        await bob("pr create --fill")
        await carol(f"pr review add-{name} --approve")

    async def candidate():
        found = await repeated(lambda: bob.git("ls-remote origin 'gh-readonly-queue/*'"))
        return found.split()[0]

    async def has_landed():
        return await field(bob, 7, "state") == "MERGED"

    await propose("CODEOWNERS", "/deploy @ada\n")
    await bob("pr merge --squash")
    await bob.git("fetch")
    await propose("deploy", "1\n")
    assert [each["login"] for each in await field(bob, 7, "reviewRequests")] == ["ada"]
    assert await field(bob, 7, "reviewDecision") == "REVIEW_REQUIRED"
    await bob("pr merge --squash --auto --subject Deploy")
    assert (await field(bob, 7, "autoMergeRequest"))["enabledBy"]["login"] == "bob"
    assert re.search(r"Auto-merge:\s+enabled", await bob("pr view"), re.IGNORECASE)

    await ada("pr review 7 --approve -R acme/app")
    await candidate()
    await bob("pr merge --disable-auto")
    assert await field(bob, 7, "autoMergeRequest") is None

    # With an empty queue, gh merges directly what is ready. So the pull request must fall behind.
    await bob("pr update-branch 5")
    await report(bob, await field(bob, 5, "headRefOid"), "ci", "success")
    await carol("pr review 5 --approve")
    await bob("pr merge 5 --squash")
    await bob("pr merge --squash --auto --subject Deploy")
    tested = await candidate()
    await report(bob, tested, "ci", "success")
    await repeated(has_landed)
    assert (await field(bob, 7, "mergeCommit"))["oid"] == tested


async def choose_how_to_merge(ada, bob, carol, edit):
    options = "--enable-merge-commit=false --enable-rebase-merge=false --delete-branch-on-merge"
    await ada(f"repo edit acme/app {options}")
    assert "At least one" in await ada("repo edit acme/app --enable-squash-merge=false", fails=True)
    wanted = {"mergeCommitAllowed": False, "squashMergeAllowed": True, "deleteBranchOnMerge": True}
    assert json.loads(await bob(f"repo view --json {','.join(wanted)}")) == wanted
    await edit({"bob": {"email": "bob@example.org", "commit_email": "bob@example.org"}})

    for name, more in (("by-server", ""), ("by-both", "--delete-branch")):
        await bob.git("fetch")
        await report(carol, await branch(bob, name), "ci", "success")
        await bob("pr create --fill")
        await carol(f"pr review {name} --approve")
        assert "not allowed" in await bob("pr merge --merge", fails=True)
        await bob(f"pr merge --squash --author-email bob@example.org {more}")
        assert await bob.git(f"ls-remote origin {name}") == ""
    await bob.git("fetch")
    assert await bob.git("log -1 --format=%ce origin/main") == "bob@example.org"


async def use_other_commands(ada):
    """These choose their queries by the version in ``/meta``, or by the schema."""
    await ada.lists("repo list acme --no-archived", "acme/app")
    await ada("repo edit acme/app --description Second")
    assert "# app" in await ada("repo view acme/app")
    await ada("release create v1 -R acme/app --title One --notes Notes")
    await ada.lists("release list -R acme/app", "One")
    assert "Notes" in await ada("release view v1 -R acme/app")
    await ada("repo archive acme/app --yes")

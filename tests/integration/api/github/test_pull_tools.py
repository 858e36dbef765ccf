"""What tools expect of pull requests, because GitHub gives it to them."""

import json

import pytest

from node.service.workers.git import OUTPUT_BYTES_MAX
from node.service.workers.pulls.credits import with_co_authors
from node.service.workers.pulls.descendants import NEAREST_MAX
from tests.support.github import WEB, Api, file, files, validate
from tests.support.github_links import SITE, expanded, links_in
from tests.support.in_process.git_node import git
from tests.support.pulls import team, text
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("unpaced_queries")

TARGET = "https://ci.example.org"
ON_FILE = {"body": "Too long.", "path": "text", "subject_type": "file"}


async def page(t, path):
    """Returns a page of the web UI, as a member sees it."""
    if not hasattr(t, "viewer"):
        t.viewer = await t.site.account("root", admin=True)
    answer = await t.viewer.get(path)
    assert answer.status == 200, path
    return answer.body.decode()


async def pulls_of(t, commit):
    return [each["number"] for each in await t.rita.get(f"commits/{commit}/pulls")]


async def commit(t, branch, contents, **more):
    body = files(contents, branch=branch, **more)
    return (await t.bob("POST", f"/repos/{WEB}/commits", body)).json["commit"]


async def graphql(t, query, by=None):
    return (await (by or t.bob)("POST", "/api/graphql", {"query": query})).json


@pytest.mark.long
async def test_every_answer_has_githubs_shape_and_its_links_lead_to_what_they_name(tmp_path):
    async with team(tmp_path, public_url=SITE) as t:
        await t.propose("topic/a", "text", text(l5="ours", l20="ours"))
        head = await commit(t, "topic/a", {"d/a b#?": "1\n"})
        await t.bob("POST", f"statuses/{head}", {"state": "success"})
        await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["dave"]})
        await t.rita("POST", "issues/1/comments", {"body": "Why?"})
        places = [{"line": 5}, {"line": 20}, {"line": 40}, {"subject_type": "file"}]
        comments = [{"body": "Here", "path": "text", **place} for place in places]
        review = await t.review(1, "COMMENT", comments=comments)
        first = (await t.rita.get("pulls/1/comments"))[0]["id"]
        await t.bob("POST", f"pulls/1/comments/{first}/replies", {"body": "Done"})
        await t.write("topic/a", "text", text(l5="ours", l20="again"))
        await t.review(1, body="")

        models = {
            "pulls?state=all": "PullRequestSimple",
            f"commits/{head}/pulls": "PullRequestSimple",
            "pulls/1": "PullRequest",
            "issues/1": "Issue",
            "pulls/1/commits": "Commit",
            "pulls/1/files": "DiffEntry",
            "pulls/1/reviews": "PullRequestReview",
            "pulls/1/comments": "PullRequestReviewComment",
            f"pulls/1/reviews/{review['id']}/comments": "ReviewComment",
            "issues/1/comments": "IssueComment",
            "pulls/1/requested_reviewers": "PullRequestReviewRequest",
        }
        for has_merged in (False, True):
            if has_merged:
                await t.merge(1, "squash")
                await t.bob("DELETE", "git/refs/heads/topic/a")
                del models[f"commits/{head}/pulls"]
            answers = {path: await t.rita.get(path) for path in models}
            for path, model in models.items():
                assert answers[path], path
                validate(model, answers[path])
            bodies = await follow_links(t, answers, number=str(first))

            pull = answers["pulls/1"]
            assert json.loads(bodies[pull["issue_url"]])["pull_request"]["url"] == pull["url"]
            assert json.loads(bodies[pull["review_comment_url"]])["id"] == first
            assert "+again" in bodies[pull["diff_url"]]
            assert bodies[pull["patch_url"]].count("Subject: [PATCH") == 3
            assert bodies[answers["pulls/1/files"][0]["raw_url"]] == "1\n"


async def follow_links(t, answers, **values):
    """Returns the body behind each link. Those of repositories and accounts have their own test."""

    def without_owners(value):
        if isinstance(value, list):
            return list(map(without_owners, value))
        if not isinstance(value, dict):
            return value
        is_owner = "login" in value or "full_name" in value
        return {} if is_owner else {key: without_owners(each) for key, each in value.items()}

    bodies = {}
    for link in {link for _, link in links_in(without_owners(answers))}:
        path, _, fragment = expanded(link, values).removeprefix(SITE).partition("#")
        if not path.startswith("/api/v3/"):
            bodies[link] = await page(t, path)
            assert not fragment or f'id="{fragment}"' in bodies[link], link
        elif path.endswith("/issues/1/events") or ("/commits/" in path and "/comments" in path):
            assert "gitquorum" in (await t.rita("GET", path, status=404)).json["message"]
        else:
            bodies[link] = (await t.rita("GET", path)).body.decode()
    return bodies


async def test_comments_can_be_sorted_and_an_outdated_one_has_null_for_its_line(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("topic", "text", text(l5="ours"))
        for body in "ab":
            await t.rita("POST", "pulls/1/comments", {"body": body, "path": "text", "line": 5})
            await t.rita("POST", "issues/1/comments", {"body": body})
        for path, order in {
            "pulls/1/comments?sort=created&direction=desc": "ba",
            "pulls/1/comments": "ab",
            "issues/1/comments?direction=desc": "ba",
        }.items():
            assert "".join(each["body"] for each in await t.rita.get(path)) == order

        await t.write("topic", "text", text(l5="again"))
        outdated, _ = await t.rita.get("pulls/1/comments")
        assert (outdated["line"], outdated["position"]) == (None, None)


@pytest.mark.long
async def test_a_diff_that_grows_too_large_outdates_only_its_own_comments(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("topic", "text", text(l5="ours"))
        half = OUTPUT_BYTES_MAX // 2
        await commit(t, "topic", {"data": "first\n" + "a" * half})
        for path, line in (("data", 1), ("text", 5)):
            await t.rita("POST", "pulls/1/comments", {"body": "Why?", "path": path, "line": line})
        await commit(t, "topic", {"data": "first\n" + "b" * half})
        assert [each["line"] for each in await t.rita.get("pulls/1/comments")] == [None, 5]


@pytest.mark.long
async def test_a_comment_about_a_file_lasts_while_the_diff_has_that_file(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)
    async with team(tmp_path, hook_targets=(TARGET,)) as t:
        await t.propose("topic", "text", text(l5="ours"))
        await t.write("topic", "image", "\0")
        await t.ada("POST", "hooks", hook_for("pull_request_review_comment"))
        made = (await t.rita("POST", "pulls/1/comments", ON_FILE, 201)).json
        taken = t.site.cluster.receiver.taken
        await until(lambda: any(b"Too long." in each.body for each in taken), every_s=0.01)
        assert json.loads(taken[-1].body)["comment"]["subject_type"] == "file"
        await t.rita("POST", "pulls/1/comments", ON_FILE | {"path": "image", "line": 9}, 201)
        await t.bob("POST", f"pulls/1/comments/{made['id']}/replies", {"body": "Shortened."})
        for path in ("absent", ""):
            await t.rita("POST", "pulls/1/comments", ON_FILE | {"path": path}, 422)

        async def shown():
            comments = await t.rita.get("pulls/1/comments")
            assert {each["subject_type"] for each in comments} == {"file"}
            pages = [await page(t, f"/{WEB}/pull/1{tab}") for tab in ("", "/files")]
            for each in pages:
                assert each.count("the whole file") == 2
                assert "Shortened." in each
                assert "Only members" not in each
            return [each["line"] for each in comments], ["Outdated" in each for each in pages]

        await t.write("topic", "text", text(l1="again"))
        assert await shown() == ([1, 1, 1], [False, False])
        await t.write("topic", "text", text())
        assert await shown() == ([None, 1, None], [True, True])


def hook_for(*events):
    return {"config": {"url": TARGET, "content_type": "json"}, "events": events}


async def test_the_access_log_lists_the_events_of_a_hook(tmp_path):
    async with team(tmp_path, hook_targets=(TARGET,)) as t:
        hook = (await t.ada("POST", "hooks", hook_for("push"))).json
        await t.ada("PATCH", f"hooks/{hook['id']}", {"events": ["pull_request"]})
        shown = await page(t, "/-/admin/log")
        assert "events: push → pull_request" in shown
        log = (await Api(t.site, token=t.viewer.token)("GET", "/access/log")).body.decode()
        assert '"events":["pull_request"]' in log
        assert "unused" not in shown + log


@pytest.mark.long
async def test_head_repo_may_name_only_the_repository_itself(tmp_path):
    async with team(tmp_path) as t:
        for at, name in enumerate((WEB, "web", "ACME/Web", "")):
            await t.propose(f"topic-{at}", head_repo=name)
        await t.branch("last")
        await t.write("last", "last", "1\n")
        for name in ("acme/fork", "fork", "other/web"):
            body = {"title": "Last", "head": "last", "base": "main", "head_repo": name}
            assert "fork" in (await t.bob("POST", "pulls", body, 422)).json["message"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "has_diverged"),
    [("merge", True), ("squash", True), ("rebase", True), ("rebase", False)],
)
async def test_each_commit_that_a_merge_has_brought_leads_to_it(tmp_path, method, has_diverged):
    async with team(tmp_path) as t:
        await t.branch("develop")
        root = await t.tip()
        number = await t.propose("topic", base="develop")
        proposed = [await t.tip("topic"), await t.write("topic", "second", "2\n")]
        assert [await pulls_of(t, each) for each in (root, *proposed)] == [[], [number], [number]]

        before = await t.write("develop", "pushed", "1\n") if has_diverged else root
        after = (await t.merge(number, method))["sha"]
        await t.bob("DELETE", "git/refs/heads/topic")
        await t.merge(await t.propose("later", base="develop"))
        compared = await t.rita.get(f"compare/{before}...{after}")
        brought = [each["sha"] for each in compared["commits"]]
        assert len(brought) == {"merge": 3, "squash": 1, "rebase": 2}[method]
        assert [await pulls_of(t, each) for each in brought] == [[number]] * len(brought)
        assert await pulls_of(t, before) == []

        release = await t.open("develop")
        assert await pulls_of(t, brought[0]) == [number, release]
        await t.land(release)
        await t.bob("DELETE", "git/refs/heads/develop")
        await t.branch("old", "main")
        await t.bob("PATCH", "git/refs/heads/old", {"sha": root, "force": True})
        await t.open("main", "old")
        assert await pulls_of(t, brought[0]) == [number, release]


@pytest.mark.long
async def test_an_old_commit_does_not_lead_to_the_latest_merge(tmp_path):
    async with team(tmp_path) as t:
        root = await t.tip()
        await t.protect(approvals=None)
        empty = b"commit refs/heads/main\ncommitter Ada <ada@example.org> 1 +0000\ndata 0\n"
        await t.site.commit(WEB, {}, more=empty * NEAREST_MAX)
        number = await t.propose("topic")
        await t.merge(number)
        assert await pulls_of(t, root) == []
        assert await pulls_of(t, await t.tip("topic")) == [number]


@pytest.mark.long
async def test_a_large_file_takes_no_patch_from_the_others(tmp_path):
    async with team(tmp_path) as t:
        await t.branch("topic")
        contents = {
            "a.lock": f"{'0' * 79}\n" * 30_000,
            "b.min.js": "1" * (2 * 1024**2 - 500),
            "c": "small\n",
            "d.min.js": "2" * 2_100_000,
            "text": None,
            "text2": text(l1="renamed"),
            "z": "3" * 1000,
        }
        head = await commit(t, "topic", contents)
        await t.open("topic")
        for listed in (
            await t.rita.get("pulls/1/files"),
            (await t.rita.get(f"commits/{head}"))["files"],
            (await t.rita.get("compare/main...topic"))["files"],
        ):
            patches = {each["filename"]: each["patch"] for each in listed if "patch" in each}
            assert list(patches) == ["c", "text2", "z"]
            assert "-line 1\n+renamed" in patches["text2"]
        (alone,) = await t.rita.get("pulls/1/files?per_page=1&page=2")
        assert contents["b.min.js"] in alone["patch"]


@pytest.mark.parametrize("message", [None, "Why.", "Why.\n\nSigned-off-by: Bob <b@example.org>"])
async def test_a_squash_credits_every_author_in_trailers(tmp_path, message):
    async with team(tmp_path) as t:
        await t.branch("topic")
        paired = "Pair\n\nco-authored-by: Zoë <z@example.org>"
        for at, (name, said) in enumerate([("Ann", paired), ("Ben", "Two"), ("ANN", "Three")]):
            author = {"name": name, "email": f"{name}@example.org"}
            body = file(branch="topic", author=author, message=said)
            await t.bob("PUT", f"contents/{at}", body)
        await t.open("topic")
        await t.review(1)
        landed = (await t.merge(1, "squash", commit_message=message))["sha"]

        written = (await t.rita.get(f"git/commits/{landed}"))["message"]
        parsed = git("interpret-trailers", "--parse", cwd=tmp_path, stdin=f"{written}\n".encode())
        people = ("Ann <Ann@example.org>", "Zoë <z@example.org>", "Ben <Ben@example.org>")
        own = [line for line in (message or "").splitlines() if line.startswith("Signed")]
        assert parsed.decode().splitlines() == own + [f"Co-authored-by: {each}" for each in people]


@pytest.mark.parametrize(
    ("message", "added"),
    [
        ("fix: a title\n", "\nCo-authored-by: B <b@x>\n"),
        ("Title\n\nCo-Authored-By: Bea <B@x>\n", ""),
        ("Title\n\nCo-authored-by: B <b@x>\n\nMore text.\n", "\nCo-authored-by: B <b@x>\n"),
        ("Title\n\nText.\r\n\r\nFixes: 1\r\n and 2\n", "Co-authored-by: B <b@x>\n"),
    ],
)
def test_a_co_author_is_credited_once_and_where_git_looks(message, added):
    written = with_co_authors(message.encode(), b"A <a@x> 1 +0000", ["A <a@x>", "B <b@x>"])
    assert written.decode() == message + added


async def test_graphql_compares_a_branch_with_its_base_and_updates_it(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("topic")
        await t.land(await t.propose("other"))
        await t.bob("POST", "git/refs", {"ref": "refs/tags/topic", "sha": await t.tip()})
        head = await t.tip("topic")
        identifier = (await t.rita.get("pulls/1"))["node_id"]
        counts = 'baseRef{compare(headRef:"acme:topic"){aheadBy behindBy status}}'

        def update(more=""):
            given = f'input:{{pullRequestId:"{identifier}" {more}}}'
            return f"mutation{{updatePullRequestBranch({given}){{pullRequest{{{counts}}}}}}}"

        found = await graphql(t, f'{{node(id:"{identifier}"){{...on PullRequest{{{counts}}}}}}}')
        behind = {"aheadBy": 1, "behindBy": 2, "status": "DIVERGED"}
        assert found["data"]["node"]["baseRef"]["compare"] == behind
        for query, by, reason in (
            (update(), t.rita, "needs write"),
            (update("updateMethod:REBASE"), t.bob, "rebase it with git"),
            (update(f'expectedHeadOid:"{"1" * 40}"'), t.bob, "expected head"),
        ):
            assert reason in (await graphql(t, query, by))["errors"][0]["message"]
        assert await t.tip("topic") == head

        done = await graphql(t, update(f'expectedHeadOid:"{head}" updateMethod:MERGE'))
        compared = done["data"]["updatePullRequestBranch"]["pullRequest"]["baseRef"]["compare"]
        assert compared == {"aheadBy": 2, "behindBy": 0, "status": "AHEAD"}

"""An unmodified PyGithub takes a change from its branch to its merge on real nodes. Every answer is
validated against the models that githubkit generates from GitHub's OpenAPI description."""

import re
from posixpath import basename
from urllib.parse import urlsplit

import pytest
import requests
from github import Auth, Github, GithubException

from api.github.app import ROUTES
from node.cli.client.rest import request
from tests.support.cluster.harness import Work, git
from tests.support.github import validate

pytestmark = pytest.mark.cluster

MODELS = {
    "GET pulls": "PullRequestSimple",
    r"(POST|DELETE) pulls/\d+/requested_reviewers": "PullRequestSimple",
    r"GET pulls/\d+/requested_reviewers": "PullRequestReviewRequest",
    r"\w+ pulls(/\d+)?": "PullRequest",
    r"GET pulls/\d+/commits": "Commit",
    r"GET pulls/\d+/files": "DiffEntry",
    r"PUT pulls/\d+/merge": "PullRequestMergeResult",
    r"PUT pulls/\d+/update-branch": "ReposOwnerRepoPullsPullNumberUpdateBranchPutResponse202",
    r"GET pulls/\d+/reviews/\d+/comments": "ReviewComment",
    r"\w+ pulls/\d+/reviews.*": "PullRequestReview",
    r"\w+ pulls/.*comments.*": "PullRequestReviewComment",
    r"GET issues/\d+": "Issue",
    r"GET issues/\d+/labels": "Label",
    r"\w+ issues/.*": "IssueComment",
}


@pytest.fixture
def unused(monkeypatch):
    """Validates every answer about pull requests, and returns the routes not yet called."""
    routes = {each for each in ROUTES if re.search(r"\{repo\}/(pulls|issues)", each.path)}
    for_imports = ("/last_number", "/imported")
    routes -= {each for each in routes if each.path.endswith(for_imports)}
    for_graphql = ("/search", "/checks", "/auto_merge", "/queue", "/templates")
    routes -= {each for each in routes if each.path.endswith(for_graphql)}
    of_proposals = {("PUT", "release"), ("DELETE", "{number}")}  # GitHub has no such routes
    routes -= {each for each in routes if (each.method, basename(each.path)) in of_proposals}
    send = requests.Session.send

    def checked(session, prepared, **options):
        answer = send(session, prepared, **options)
        path = urlsplit(prepared.url).path
        called = {e for e in routes if e.method == prepared.method and e.pattern.match(path)}
        line = f"{prepared.method} {path.split('/', 6)[-1]}"
        model = next((MODELS[each] for each in MODELS if re.fullmatch(each, line)), None)
        if answer.ok or line.endswith(("/labels", "/assignees")):  # adding those is always refused
            routes.difference_update(called)
        if model and answer.content:
            validate(model if answer.ok else "BasicError", answer.json())
        return answer

    monkeypatch.setattr(requests.Session, "send", checked)
    return routes


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
def test_pygithub_takes_a_change_from_its_branch_to_its_merge(ssh, unused, object_format, tmp_path):
    name = f"author-{object_format}/app"
    people = [f"author-{object_format}", f"reviewer-{object_format}"]
    assert request(
        ssh.url(1), "PATCH", "/access", body={each: {"kind": "user"} for each in people}
    ).ok
    assert ssh.post(1, "/repos", {"repo_id": name, "object_format": object_format}).ok
    settings = {"grants": {people[1]: "write"}, "protect": {"HEAD": {"approvals": 1}}}
    assert request(ssh.url(1), "PATCH", "/access", body={name: settings}).ok
    hubs = []
    for node, account in enumerate(people, 1):
        token = ssh.post(1, "/tokens", {"for": account, "name": "test", "may": "all"})
        quick = {"seconds_between_requests": 0, "seconds_between_writes": 0, "retry": None}
        auth = Auth.Token(token.body["token"])
        hubs.append(Github(base_url=f"{ssh.url(node)}/api/v3", auth=auth, **quick))

    with hubs[0] as author, hubs[1] as reviewer:
        repo = author.get_repo(name)
        root = repo.create_file("README", "Begin", "one\n")["commit"].sha
        for branch in ("topic", "other"):
            repo.create_git_ref(f"refs/heads/{branch}", root)
            repo.create_file(branch, f"Add {branch}", "a\nb\n", branch=branch)
        pull = repo.create_pull(base="main", head="topic", title="Topic", body="Why")
        pull.edit(title="Add a topic")
        pull.create_review_request([people[1]])
        assert [each.login for each in pull.get_review_requests()[0]] == people[1:]
        pull.delete_review_request([people[1]])
        with pytest.raises(GithubException, match="approving review"):
            pull.merge()

        theirs = reviewer.get_repo(name)
        seen = theirs.get_pull(pull.number)
        (commit,) = seen.get_commits()
        assert [each.filename for each in seen.get_files()] == ["topic"]
        assert seen.as_issue().title == seen.title
        assert list(seen.get_labels()) == []
        for add in (seen.add_to_labels, seen.set_labels, seen.add_to_assignees):
            with pytest.raises(GithubException, match="gitquorum has no"):
                add("anything")
        line = {"path": "topic", "line": 2, "body": "Why b?"}
        veto = seen.create_review(commit, "Not yet", "REQUEST_CHANGES", [line])
        veto.edit("Not like this")
        (question,) = pull.get_single_review_comments(veto.id)
        reply = pull.create_review_comment_reply(question.id, "It follows a.")
        assert pull.get_review_comment(reply.id).in_reply_to_id == question.id
        extra = seen.create_review_comment("And a?", commit, "topic", line=1)
        extra.edit("Never mind")
        extra.delete()
        assert [each.body for each in pull.get_review_comments()] == ["Why b?", "It follows a."]
        remark = pull.create_issue_comment("Ping")
        remark.edit("Pong")
        assert [each.body for each in seen.get_issue_comments()] == ["Pong"]
        pull.get_issue_comment(remark.id).delete()
        pull.get_review(veto.id).dismiss("Answered")
        seen.create_review(commit, "Good", "APPROVE")
        assert [each.state for each in pull.get_reviews()] == ["DISMISSED", "APPROVED"]

        other = repo.create_pull(base="main", head="other", title="Other")
        theirs.get_pull(other.number).create_review(event="APPROVE")
        assert other.merge(merge_method="squash").merged
        assert pull.update_branch()
        merged = pull.merge(merge_method="rebase")
        assert seen.is_merged()
        assert repo.get_pull(pull.number).merge_commit_sha == merged.sha
        assert [each.number for each in repo.get_pulls("closed")] == [2, 1]
    assert sorted((each.method, each.path) for each in unused) == []

    git("clone", "--quiet", ssh.url(3, name), "clone", cwd=tmp_path)
    clone = Work(tmp_path / "clone")
    clone.git("fetch", "--quiet", "origin", "pull/2/head", "refs/pull/*:refs/pull/*")
    clone.git("fsck", "--strict")
    assert clone.git("log", "--format=%s").out == "Add topic\nOther (#2)\nBegin\n"

"""Tests GitHub's API on real nodes, with an unmodified PyGithub.
Each response is validated against githubkit's models."""

import io
import json
import os
import re
import sys
import tarfile
import zipfile
from base64 import b64decode, b64encode
from urllib.parse import unquote, urlsplit

import pytest
import requests
from github import (
    Auth,
    BadCredentialsException,
    Github,
    InputGitAuthor,
    InputGitTreeElement,
    UnknownObjectException,
)

from api.github.app import ROUTES
from api.github.settings.routes import ROUTES as SETTINGS
from node.cli.client.rest import request
from tests import ROOT
from tests.longruns.clients import counter
from tests.support.cluster.harness import run
from tests.support.github import files, validate

pytestmark = pytest.mark.cluster

MODELS = {
    r"GET /user(s/\w+)?": "PublicUser",
    r"GET /orgs/\w+": "OrganizationFull",
    "GET /user/repos": "Repository",
    r"GET /user(s/\w+)?/orgs": "OrganizationSimple",
    "GET /": "Root",
    "GET /meta": "ApiOverview",
    "GET /rate_limit": "RateLimitOverview",
    r"GET /repositories/\d+": "FullRepository",
    "GET .*/repos": "MinimalRepository",
    "POST .*/(repos|forks)|GET ~": "FullRepository",
    "GET ~/contents/?(docs)?": "ContentDirectoryItems",
    "GET ~/(contents|readme).*": "ContentFile",
    "(PUT|DELETE) ~/contents/.*": "FileCommit",
    "GET ~/branches": "ShortBranch",
    "GET ~/branches/.*": "BranchWithProtection",
    "GET ~/tags": "Tag",
    "GET ~/pulls": "PullRequestSimple",
    ".* ~/(commits|merges).*": "Commit",
    "GET ~/compare/.*": "CommitComparison",
    "POST ~/git/blobs": "ShortBlob",
    "GET ~/git/blobs/.*": "Blob",
    ".* ~/git/trees.*": "GitTree",
    ".* ~/git/commits.*": "GitCommit",
    ".* ~/git/tags.*": "GitTag",
    ".* ~/git/(matching-)?ref.*": "GitRef",
}


@pytest.fixture
def unused(monkeypatch):
    """Makes every request validate its JSON response.
    Returns the set of routes that have not been called successfully yet."""
    routes = set(ROUTES) - {each for each in ROUTES if each.path.endswith("/graphql")}
    send = requests.Session.send
    # These are covered by tests/integration/api/github/test_settings.py.
    routes -= set(ROUTES[: len(SETTINGS)])
    # Covered by integration tests.
    elsewhere = "/(status|check-runs|releases|codeowners)"
    routes -= {each for each in ROUTES if re.search(elsewhere, each.path)}
    # These are covered by test_pull_requests.py.
    routes -= {each for each in ROUTES if re.search("/(pulls|issues)", each.path)}

    def checked(session, prepared, **options):
        answer = send(session, prepared, **options)
        path = unquote(urlsplit(prepared.url).path)
        if answer.ok:
            routes.difference_update(
                each
                for each in ROUTES
                if each.method == prepared.method and each.pattern.match(path)
            )
        if "json" in answer.headers.get("content-type", ""):
            line = (
                f"{prepared.method} "
                f"{re.sub('^/repos/[^/]+/[^/]+', '~', path.removeprefix('/api/v3'))}"
            )
            model = (
                next(MODELS[each] for each in MODELS if re.fullmatch(each, line))
                if answer.ok
                else "BasicError"
            )
            validate(model, answer.json())
        return answer

    monkeypatch.setattr(requests.Session, "send", checked)
    return routes


def token_of(cluster, account):
    records = {
        account: {"kind": "user"},
        f"{account}s": {"kind": "group", "members": {account: "admin"}},
    }
    assert request(cluster.url(1), "PATCH", "/access", body=records).ok
    return cluster.post(1, "/tokens", {"for": account, "name": "test", "may": "all"}).body["token"]


def client(cluster, node, token=None):
    unpaced = {"seconds_between_requests": None, "seconds_between_writes": None}
    return Github(
        base_url=f"{cluster.url(node)}/api/v3",
        auth=token and Auth.Token(token),
        per_page=2,
        **unpaced,
    )


@pytest.mark.long
def test_pygithub_uses_every_endpoint(ssh, unused, tmp_path):
    token = token_of(ssh, "cat")
    with client(ssh, 1, "gqt_wrong") as hub, pytest.raises(BadCredentialsException):
        hub.get_repo("cat/web")
    with client(ssh, 1, token) as hub:
        assert hub.get_user().login == "cat"
        hub.get_user().create_repo("web", description="The shop", auto_init=True)
        repo = hub.get_repo("cat/web")
        assert repo.description == "The shop"
        assert repo.private is True
        assert repo.permissions.admin is True
        assert repo.get_readme().decoded_content == b"# web\n"
        start = repo.get_git_commit(repo.get_branch("main").commit.sha)
        repo.create_git_ref("refs/heads/bot/1", start.sha)

        made = repo.create_file("docs/ü b.txt", "Add", "one\n")["content"]
        repo.update_file(made.path, "Change", "two\n", made.sha)
        repo.delete_file("old", "Delete", repo.create_file("old", "Add", b"\0")["content"].sha)
        assert [each.type for each in repo.get_contents("")] == ["file", "dir"]
        assert [each.decoded_content for each in repo.get_contents("docs")] == [b"two\n"]

        ada = InputGitAuthor("Ada", "ada@example.org", "2024-05-06T07:08:09+02:00")
        blob = repo.create_git_blob("# web\n", "utf-8")
        moved = {"README.md": None, "docs/README.md": blob.sha}
        tree = repo.create_git_tree(
            [InputGitTreeElement(path, "100644", "blob", sha=moved[path]) for path in moved],
            start.tree,
        )
        commit = repo.create_git_commit("Move", tree, [start], ada, ada)
        repo.get_git_ref("heads/bot/1").edit(commit.sha)
        tag = repo.create_git_tag("v1", "One\n", commit.sha, "commit", ada)
        repo.create_git_ref("refs/tags/v1", tag.sha)
        assert b64decode(repo.get_git_blob(blob.sha).content) == b"# web\n"
        assert [each.path for each in repo.get_git_tree(tree.sha, recursive=True).tree] == [
            "docs",
            "docs/README.md",
        ]
        assert repo.get_git_tag(tag.sha).object.sha == commit.sha
        assert [(each.name, each.commit.sha) for each in repo.get_tags()] == [("v1", commit.sha)]
        assert list(repo.get_pulls()) == []
        assert [(each.name, each.protected) for each in repo.get_branches()] == [
            ("bot/1", False),
            ("main", True),
        ]
        assert [each.object.type for each in repo.get_git_refs()] == ["commit", "commit", "tag"]
        (ref,) = repo.get_git_matching_refs("heads/bot")
        ref.update()
        assert not ref.update(), "the ETag matches"
        assert [(each.status, each.previous_filename) for each in repo.get_commit("v1").files] == [
            ("renamed", "README.md")
        ]

        compared = repo.compare("bot/1", "main")
        assert compared.status == "diverged"
        assert compared.ahead_by == 4
        assert compared.behind_by == 1
        assert [each.commit.message for each in compared.commits] == [
            "Add",
            "Change",
            "Add",
            "Delete",
        ]
        assert [each.patch for each in compared.files] == ["@@ -0,0 +1 @@\n+two"]
        merged = repo.merge("main", "bot/1")
        assert repo.merge("main", "bot/1") is None
        assert repo.merge("bot/1", "main").commit.tree.sha == merged.commit.tree.sha
        ref.delete()
        assert repo.get_commits().totalCount == 7

        clone = ssh.clone(3, "cat/web", tmp_path / "clone")
        clone.git("fsck", "--strict")
        assert clone.git("rev-list", "main").out.split() == [
            each.sha for each in repo.get_commits()
        ]
        assert clone.git("ls-files", "-z").out == "docs/README.md\0docs/ü b.txt\0"
        assert clone.tip("v1") == tag.sha
        assert clone.git("log", "-1", "--format=%aI", "v1").out == "2024-05-06T07:08:09+02:00\n"

        def fetch(url):
            return io.BytesIO(
                requests.get(url, headers={"Authorization": f"token {token}"}, timeout=30).content
            )

        for rev, sha in ((), merged.sha), (("v1",), commit.sha):
            with tarfile.open(fileobj=fetch(repo.get_archive_link("tarball", *rev))) as tar:
                assert f"cat-web-{sha[:7]}/docs/README.md" in tar.getnames()
            assert (
                zipfile.ZipFile(fetch(repo.get_archive_link("zipball", *rev))).comment.decode()
                == sha
            )
        # PyGithub has no methods for these paths.
        for path in ("contents", "readme/docs", "git/matching-refs"):
            assert json.load(fetch(f"{repo.url}/{path}"))

        for path in ("/", "/meta", "/rate_limit"):
            assert json.load(fetch(repo.url.replace("/repos/cat/web", path)))
        assert hub.get_repo(repo.id).full_name == "cat/web"
        assert [each.login for each in hub.get_user().get_orgs()] == ["cats"]
        assert list(hub.get_user("cat").get_orgs()) == []
        group = hub.get_organization("cats")
        assert not group.create_repo("open", private=False).private
        fork = group.create_fork(repo)
        assert fork.fork is True
        assert fork.get_branch("main").commit.sha == merged.sha
        assert [each.name for each in group.get_repos()] == ["open", "web"]
        assert [each.name for each in hub.get_user("cat").get_repos()] == ["web"]
        assert {"cat/web", "cats/open", "cats/web"} <= {
            each.full_name for each in hub.get_user().get_repos()
        }
        fork.delete()
        with pytest.raises(UnknownObjectException):
            hub.get_repo("cats/web")
    assert not [(route.method, route.path) for route in unused]


@pytest.mark.slow
def test_the_examples_in_the_manual_work(ssh, tmp_path):
    env = os.environ | {"URL": ssh.url(1), "TOKEN": token_of(ssh, "alice")}
    for code in re.findall(
        r"```python\n(.*?)```", (ROOT / "docs/reference/github-api.md").read_text(), re.DOTALL
    ):
        run([sys.executable, "-c", code], env, tmp_path)
    clone = ssh.clone(2, "alice/app", tmp_path / "clone")
    assert clone.git("ls-files").out.split() == ["VERSION", "bin/start"]
    assert (clone.path / "VERSION").read_text() == "1.1\n"


@pytest.mark.long
def test_a_created_blob_survives_a_crash_of_the_node_that_received_it(direct, tmp_path):
    name = direct.create()
    content = os.urandom(300_000)
    start = direct.post(1, f"/repos/{name}/commits", files({"a": "1"})).body["commit"]
    with client(direct, 1) as one, client(direct, 2) as two, client(direct, 3) as three:
        blob = one.get_repo(name).create_git_blob(b64encode(content).decode(), "base64")
        direct.kill(1)
        tree = two.get_repo(name).create_git_tree(
            [InputGitTreeElement("b", "100644", "blob", sha=blob.sha)]
        )
        repo = three.get_repo(name)
        commit = repo.create_git_commit("Work", tree, [repo.get_git_commit(start)])
        direct.start(1)
        direct.wait_ready()
        one.get_repo(name).get_git_ref("heads/main").edit(commit.sha)
    clone = direct.clone(1, name, tmp_path / "clone")
    clone.git("fsck", "--strict")
    assert (clone.path / "b").read_bytes() == content


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
def test_no_counter_increment_is_lost_or_repeated_when_a_node_is_killed(direct, tmp_path):
    counter.run(direct, tmp_path, kills=1)

"""``repo reflog`` and ``repo restore-ref`` against a real node, with stock git."""

from itertools import count

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import request
from node.cli.command.repo import undo
from node.service.write import undo as service
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.waiting import wait

TOPIC = "refs/heads/topic"
NUMBERS = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    hook = folder / "hook"
    hook.write_text("#!/bin/sh\nif grep -q banned; then echo not this name; exit 1; fi\n")
    hook.chmod(0o755)
    with operated(folder, pre_receive=hook, hook_targets=("https://ci.example.org",)) as node:
        node.work = node.server.work(commits=3)
        node.commits = node.git("rev-list", "--reverse", "main", cwd=node.work).out.split()
        yield node


class Repository:
    """A new repository in which version 2 creates ``main`` and ``topic``."""

    def __init__(self, node):
        self.node = node
        self.name = f"acme/r{next(NUMBERS)}"
        node.do("POST", "/repos", {"repo_id": self.name})
        self.push("main~2:refs/heads/main", "main:topic")

    def push(self, *refs):
        self.node.git("push", "--force", self.node.remote(self.name), *refs, cwd=self.node.work)

    def refs(self):
        return self.node.server.refs(self.name)

    def reflog(self, ref=""):
        return undo.reflog(self.node.url, self.name, Recorder(), ref)

    def restore(self, ref, confirm=lambda question: None, **options):
        return undo.restore_ref(self.node.url, self.name, ref, Recorder(), confirm, **options)


@pytest.fixture
def repo(node):
    return Repository(node)


def test_a_branch_returns_to_its_value_at_a_time(node, repo, monkeypatch):
    def an_hour_per_version(*arguments):
        return (each | {"at_ms": each["version"] * 3_600_000 + 500} for each in entries(*arguments))

    entries = undo._entries
    monkeypatch.setattr(undo, "_entries", an_hour_per_version)
    for change in ("main~1:refs/heads/topic", ":topic", "main~2:refs/heads/topic"):
        repo.push(change)
    assert repo.restore("topic", at="1970-01-01 03:00 UTC")["new"] == node.commits[1]
    assert repo.restore("topic", at="1970-01-01 03:59+01:00")["new"] == node.commits[2]
    assert repo.refs()[TOPIC] == node.commits[2]
    for at, said in (("01:00", "has no update"), ("04:30", "had been deleted")):
        with pytest.raises(CommandError, match=said):
            repo.restore("topic", at=f"1970-01-01 {at} UTC")
    with pytest.raises(CommandError, match="together"):
        repo.restore("topic", at="1970-01-01 03:00", before=3)


@pytest.mark.long
def test_a_deleted_branch_and_tag_are_restored_by_an_ordinary_push(node, repo):
    repo.push("v1")
    before = repo.refs()
    repo.push(":topic", ":v1")
    node.do(
        "POST", "/hooks", {"name": "ci", "url": "https://ci.example.org/", "repos": [repo.name]}
    )
    for ref in ("topic", "topic", "v1"):
        repo.restore(ref, confirm=pytest.fail)
    assert repo.refs() == before
    tip = node.commits[2]
    entries = repo.reflog("topic")
    assert [(each["version"], each["old"], each["new"]) for each in entries] == [
        (5, None, tip),
        (4, tip, None),
        (2, None, tip),
    ]
    assert entries[0]["actor"] == "operator/node-1"
    wait(
        lambda: TOPIC in str(node.server.service.cluster.receiver.events), 60, "the webhook is sent"
    )


def test_an_overwritten_branch_is_restored_in_place_or_under_another_name(node, repo):
    repo.push("main~1:topic")
    repo.push("main~2:topic")
    repo.restore("topic")
    repo.restore("topic", before=3, as_="rescued")
    assert [repo.refs()[ref] for ref in (TOPIC, "refs/heads/rescued")] == node.commits[1:]


def test_a_concurrent_push_is_not_overwritten(node, repo):
    repo.push("main~2:topic")
    with pytest.raises(CommandError, match="changed meanwhile"):
        repo.restore("topic", confirm=lambda question: repo.push("main~1:topic"))
    assert repo.refs()[TOPIC] == node.commits[1]


def test_each_refusal_states_its_cause(node, repo):
    repo.push(":topic", "main:refs/tags/main")
    node.do(
        "PATCH",
        "/access",
        {repo.name: {"protect": {TOPIC: {"push": ["admin"]}, "refs/heads/frozen": {"push": []}}}},
    )
    before = repo.refs()
    for ref, options, reason in (
        ("topic", {"as_": "frozen"}, "protected"),
        ("topic", {"as_": "banned"}, "not this name"),
        ("topic", {"as_": "main"}, "exists"),
        ("topic", {"as_": "a..b"}, "ref name"),
        ("topic", {"before": 9}, "in version 9"),
        ("main", {}, "ambiguous"),
        ("heads/main", {}, "since it was created"),
        ("typo", {}, "never had"),
    ):
        with pytest.raises(CommandError, match=reason):
            repo.restore(ref, **options)
    for to, status in (("0" * 40, 409), ("1" * 40, 409), ("main", 422)):
        body = {"ref": "refs/tags/main", "to": to, "expected": node.commits[2]}
        assert (
            request(node.url, "POST", f"/repos/{repo.name}/restore-ref", body=body).status == status
        )
    assert repo.refs() == before


def test_the_paginated_reflog_goes_back_to_the_creation_of_the_repository(node, repo, monkeypatch):
    for ref in (":topic", "main:a", "main:b"):
        repo.push(ref)
    whole = repo.reflog()
    assert node.do("GET", f"/repos/{repo.name}/reflog?limit=2")["next"] == 3
    monkeypatch.setattr(service, "VERSIONS_MAX", 1)
    assert repo.reflog() == whole
    assert [entry["version"] for entry in repo.reflog("topic")] == [3, 2]
    node.do("DELETE", f"/repos/{repo.name}")
    node.do("POST", "/repos", {"repo_id": repo.name})
    assert repo.reflog() == []

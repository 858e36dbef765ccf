"""The nodes share the search for missing large files."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.lfs import never_uploaded
from tests.support.fakes.canned_server import Server, answering

NAMES = [f"acme/r{number}" for number in range(5)]


def answer(asked):
    if asked.path.startswith("/repos?"):
        return 200, {"repositories": [{"repo_id": name} for name in NAMES], "next": None}, {}
    page = {"complete": True, "count": 1, "undeliverable": 0, "obstacle": ""}
    return 200, page | {"repo_id": repository_in(asked)}, {}


def repository_in(asked):
    return asked.path.removeprefix("/repos/").partition("/missing-files")[0]


@pytest.fixture
def servers():
    with ExitStack() as stack:
        yield [stack.enter_context(answering(Server(otherwise=answer))) for _ in range(2)]


def search(servers, *reports):
    """Returns the repositories that each node was asked about."""
    statuses = {
        ClusterNode(server.url, 0, Path(), server.url): {"ready": True, "health": report}
        for server, report in zip(servers, reports, strict=True)
    }
    for server in servers:
        server.asked.clear()
    checks = never_uploaded(statuses, every=True)
    assert [each.detail.split()[0] for each in checks] == NAMES
    return [
        sorted(repository_in(each) for each in server.asked if "missing-files" in each.path)
        for server in servers
    ]


def test_each_repository_is_searched_once_and_always_on_the_same_node(servers):
    reports = {"node_id": "node-1"}, {"node_id": "node-2"}
    first, second = search(servers, *reports)
    assert first
    assert second
    assert sorted(first + second) == NAMES
    assert search(servers, *reports) == [first, second]


def test_a_node_that_does_not_know_the_caller_as_an_admin_gets_no_share(servers):
    assert search(servers, {}, {"node_id": "node-2"}) == [[], NAMES]


def test_the_first_node_searches_everything_for_a_caller_who_is_no_admin(servers):
    assert search(servers, {}, {}) == [NAMES, []]


def test_a_sample_asks_a_majority_only_to_confirm_a_finding():
    def answer_late(asked):
        """The node's own copy has not yet seen the upload to ``acme/r1``."""
        status, body, headers = answer(asked)
        lacking = NAMES[:2] if is_local(asked) else NAMES[:1]
        return status, body | {"count": int(repository_in(asked) in lacking)}, headers

    def is_local(asked):
        return "local" in asked.headers.values()

    with answering(Server(otherwise=answer_late)) as server:
        node = ClusterNode(server.url, 0, Path(), server.url)
        checks = never_uploaded({node: {"ready": True, "health": {}}})
    assert [each.detail.split()[0] for each in checks] == NAMES[:1]
    searches = [each for each in server.asked if "missing-files" in each.path]
    assert sorted(repository_in(each) for each in searches if not is_local(each)) == NAMES[:2]

"""``gitquorum repo`` and ``tx`` against a scripted server.
Each outcome of a write has its own exit code."""

import json
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from node.cli.client import rest, writes
from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import list_repos, next_page
from node.cli.command.cluster import transactions
from node.cli.command.repo import deletion
from node.cli.command.repo import repositories as repos
from node.cli.deploy.local.sockets import free_ports
from tests.support.exits import refused
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder

COMMITTED = {
    "version": 1,
    "quorum": 2,
    "transaction_id": "tx-1",
    "committed_on": ["node-1", "node-2"],
}


@pytest.fixture
def server() -> Iterator[Server]:
    with answering(Server()) as told:
        yield told


def test_create_sends_the_name_and_an_idempotency_key(server: Server) -> None:
    server.answer("POST /repos", 201, {"created": True, **COMMITTED})
    assert repos.create(server.url, "alice/project", Recorder(as_json=True))["version"] == 1
    _, _, headers, body = server.asked[0]
    assert json.loads(body) == {"repo_id": "alice/project"}
    assert len(headers["Idempotency-Key"]) == 32


def test_creating_an_existing_repository_fails(server: Server) -> None:
    server.answer("POST /repos", 409, {"title": "Repository exists"})
    with refused(Exit.FAILED, "exists already"):
        repos.create(server.url, "alice/project", Recorder())


def test_an_aborted_write_exits_with_4_and_prints_the_reason(server: Server) -> None:
    server.answer(
        "POST /repos",
        503,
        {"title": "Quorum not reached", "detail": "quorum not reached (1/2): node-2 no answer"},
    )
    with refused(Exit.UNAVAILABLE, r"alice/project was not created: quorum not reached \(1/2\)"):
        repos.create(server.url, "alice/project", Recorder())


def test_an_unknown_outcome_exits_with_5_and_names_the_transaction(server: Server) -> None:
    server.answer("POST /repos", 202, {}, Location="/transactions/tx-7?repo=a/b&base=0")
    with refused(Exit.UNKNOWN, "gitquorum tx show tx-7 --repo a/b --base 0"):
        repos.create(server.url, "alice/project", Recorder())


@pytest.mark.parametrize("status", [502, 503, 504])
def test_a_write_that_a_proxy_gives_up_on_is_reported_as_unknown(
    server: Server, status: int
) -> None:
    server.answer("POST /repos", status, b"<h1>Gateway</h1>")
    with refused(Exit.UNKNOWN, f"outcome unknown: HTTP {status}"):
        repos.create(server.url, "alice/project", Recorder())


def test_an_unanswered_write_is_reported_as_unknown_not_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        writes, "request", lambda *what, **how: rest.request(*what, **how | {"timeout_s": 0.3})
    )
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with refused(Exit.UNKNOWN, "outcome unknown: .* timed out"):
            repos.create(url, "alice/project", Recorder())


def test_a_write_that_reaches_no_node_is_reported_as_unavailable() -> None:
    with refused(Exit.UNAVAILABLE, "nothing listens there"):
        repos.create(f"http://127.0.0.1:{free_ports(1)[0]}", "alice/project", Recorder())


@pytest.mark.parametrize("name", ["project", "a/b/c", "alice/../etc", "alice/x.git", "-a/b"])
def test_a_bad_name_is_refused_before_any_request(server: Server, name: str) -> None:
    for call in (repos.create, repos.show):
        with refused(Exit.USAGE, "must|exactly one slash"):
            call(server.url, name, Recorder())
    assert server.asked == []


def test_delete_prompts_first_and_declining_changes_nothing(server: Server) -> None:
    server.answer("GET /repos/alice/project/deletion-preview", 404, {})
    server.answer("GET /repos/alice/project", 200, {"version": 7, "large_files": 0})
    questions: list[str] = []

    def no(question: str) -> None:
        questions.append(question)
        raise CommandError("canceled")

    with refused(Exit.FAILED, "canceled"):
        deletion.delete(server.url, "alice/project", Recorder(), no)
    (question,) = questions
    assert "alice/project (version 7)" in question
    assert {method for method, *_ in server.asked} == {"GET"}


def test_a_dry_run_deletes_nothing_if_the_preview_fails(server):
    server.answer("GET /repos/alice/project", 200, {"version": 7, "large_files": 0})
    server.answer("GET /repos/alice/project/deletion-preview", 404, {})
    with refused(Exit.NOT_FOUND, "was not deleted"):
        deletion.delete(server.url, "alice/project", Recorder(), lambda _: True, dry_run=True)


def test_delete_proceeds_after_confirmation(server: Server) -> None:
    server.answer("GET /repos/alice/project/deletion-preview", 404, {})
    server.answer("GET /repos/alice/project", 200, {"version": 7, "large_files": 0})
    server.answer("DELETE /repos/alice/project", 200, {"deleted": True, **COMMITTED})
    result = deletion.delete(server.url, "alice/project", Recorder(as_json=True), lambda _: True)
    assert result["deleted"]


def test_a_missing_repository_is_reported_as_not_found(server: Server) -> None:
    server.answer("GET /repos/alice/project", 404, {"detail": "there is no such repository"})
    with refused(Exit.NOT_FOUND, "alice/project: there is no such repository"):
        repos.show(server.url, "alice/project", Recorder())


def test_the_list_follows_pagination_and_stops_at_the_limit(server: Server) -> None:
    def page(*names: str) -> dict[str, Any]:
        return {"repositories": [{"repo_id": name} for name in names]}

    more = '<http://elsewhere:99/repos?cursor=b>; rel="next"'
    server.answer("GET /repos?limit=100", 200, page("a/a", "b/b"), Link=more)
    server.answer("GET /repos?cursor=b", 200, page("c/c"))
    found, left = list_repos(server.url, 1000)
    assert [repo["repo_id"] for repo in found] == ["a/a", "b/b", "c/c"]
    assert left is False
    server.answer("GET /repos?limit=2", 200, page("a/a", "b/b"), Link=more)
    found, left = list_repos(server.url, 2)
    assert [repo["repo_id"] for repo in found] == ["a/a", "b/b"]
    assert left is True


@pytest.mark.parametrize(
    ("link", "path"),
    [
        (None, None),
        ('</repos?a=1>; rel="prev", </repos?a=2>; rel="next"', "/repos?a=2"),
        ("<http://h:1/repos?a=3>; rel=next", "/repos?a=3"),
        ('</repos>; rel="nextish"', None),
    ],
)
def test_the_next_page_is_read_from_the_link_header(link: str | None, path: str | None) -> None:
    assert next_page(link) == path


def test_tx_show_returns_the_transaction_record(server: Server) -> None:
    record: dict[str, Any] = {
        "transaction_id": "tx-1",
        "node_id": "node-1",
        "outcome": "committed",
        "votes": [{"node_id": "node-2", "vote": "yes", "reason": ""}],
        "phases_ms": {"prepare": 3.2},
        "rejections": [{"ref": "refs/heads/x", "reason": "fetch first"}],
    }
    server.answer("GET /transactions/tx-1", 200, record)
    assert transactions.show(server.url, "tx-1", Recorder(as_json=True)) == record
    assert transactions.show(server.url, "tx-1", Recorder()) == record


def test_tx_show_accepts_a_transaction_url_but_queries_the_configured_node(server: Server) -> None:
    record = {"outcome": "aborted"}
    server.answer("GET /transactions/tx-1.2?repo=a/b&base=0", 200, record)
    assert (
        transactions.show(
            server.url, "http://gone:1/transactions/tx-1.2?repo=a/b&base=0", Recorder()
        )
        == record
    )
    assert transactions.show(server.url, "tx-1.2", Recorder(), "a/b", 0) == record
    with refused(Exit.USAGE, "put the URL in quotes"):
        transactions.show(server.url, "http://gone:1/transactions/tx-1.2?repo=a/b", Recorder())
    with refused(Exit.USAGE, "--repo and --base must be used together"):
        transactions.show(server.url, "tx-1.2", Recorder(), "a/b")


def test_tx_show_reports_a_bad_or_unknown_id(server: Server) -> None:
    with refused(Exit.USAGE, "a/b"):
        transactions.show(server.url, "a/b", Recorder())
    server.answer("GET /transactions/tx-9", 404, {"detail": "no node knows it"})
    with refused(Exit.NOT_FOUND, "no node knows it"):
        transactions.show(server.url, "tx-9", Recorder())


def test_the_first_reachable_node_is_used(server: Server) -> None:
    server.answer("GET /livez", 200, {"status": "alive"})
    dead = f"http://127.0.0.1:{free_ports(1)[0]}"
    assert rest.first_alive([dead, server.url]) == server.url
    with refused(Exit.UNAVAILABLE, "gitquorum up"):
        rest.first_alive([dead])


def test_the_proxy_in_the_environment_is_ignored(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:9")
    server.answer("GET /livez", 200, {})
    assert rest.get(server.url, "/livez").ok

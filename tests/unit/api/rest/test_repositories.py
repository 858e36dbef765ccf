"""Tests REST responses against a fake node.
Also checks that invalid requests never reach the node."""

from pathlib import Path
from typing import Any

import pytest

from api.addresses import transaction_path
from api.app import create_app
from node.common.ports.errors import Busy, DiskRefused
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import Base, Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.asgi import ask
from tests.support.fakes.service import FakeService, make_config


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """Shares one application between the tests, because building its routes takes longer than
    running a typical test."""
    service = FakeService()
    return service, create_app(service, make_config(tmp_path_factory.mktemp("node")))


@pytest.fixture
def service(shared) -> FakeService:
    shared[0].__dict__ = vars(FakeService())
    return shared[0]


@pytest.fixture
def app(service: FakeService, shared) -> Any:
    return shared[1]


async def create(app: Any, name: str = "alice/project", **headers: str) -> Any:
    return await ask(app, "POST", "/repos", json_body={"repo_id": name}, headers=headers)


async def test_a_creation_returns_201_and_lists_the_nodes_that_committed_it(app: Any) -> None:
    answer = await create(app)
    assert answer.status == 201
    assert answer.json == {
        "repo_id": "alice/project",
        "created": True,
        "replicated": True,
        "peers_confirmed": 1,
        "quorum": 2,
        "version": 1,
        "transaction_id": "tx-1",
        "committed_on": ["node-1", "node-2"],
    }
    assert answer.headers["x-gitquorum-version"] == "1"


@pytest.mark.parametrize("again", ["alice/project", "Alice/Project"])
async def test_a_duplicate_name_is_409_regardless_of_letter_case(app: Any, again: str) -> None:
    await create(app)
    answer = await create(app, again)
    assert answer.status == 409
    assert answer.headers["content-type"] == "application/problem+json"
    assert answer.json["type"] == "/problems/repository-exists"


async def test_an_aborted_creation_returns_503_and_lists_the_votes(
    app: Any, service: FakeService
) -> None:
    service.fate = OutcomeKind.ABORTED
    answer = await create(app)
    assert answer.status == 503
    assert answer.json["type"] == "/problems/quorum-not-reached"
    assert {"node_id": "node-2", "vote": "no answer", "reason": ""} in answer.json["votes"]
    assert "node-2 no answer" in answer.json["detail"]
    assert int(answer.headers["retry-after"]) > 0


async def test_an_unknown_outcome_is_202_and_points_to_its_transaction(
    app: Any, service: FakeService
) -> None:
    service.fate = OutcomeKind.UNKNOWN
    answer = await create(app)
    assert answer.status == 202
    assert answer.json["outcome"] == "unknown"
    record = await ask(app, "GET", answer.headers["location"])
    assert record.status == 200
    assert record.json["outcome"] == "unknown"
    assert (
        record.json["votes"][1].items()
        >= {"node_id": "node-2", "vote": "no answer", "after_ms": None}.items()
    )
    assert record.json["phases_ms"] == {"prepare": 3.25}


async def test_a_committed_transaction_has_the_phase_apply_of_the_first_release(app: Any) -> None:
    created = await create(app)
    record = await ask(app, "GET", f"/transactions/{created.json['transaction_id']}")
    assert record.json["phases_ms"] == {"prepare": 3.25}


async def test_a_retry_with_the_same_key_gets_the_original_response(
    app: Any, service: FakeService
) -> None:
    first = await create(app, **{"Idempotency-Key": "k1"})
    again = await create(app, **{"Idempotency-Key": "k1"})
    assert again.status == 201
    assert again.json == first.json
    assert len(service.entries[RepoId("alice/project")]) == 1


async def test_reusing_an_idempotency_key_for_another_repository_is_422(
    app: Any, service: FakeService
) -> None:
    await create(app, **{"Idempotency-Key": "k1"})
    answer = await create(app, "alice/other", **{"Idempotency-Key": "k1"})
    assert answer.status == 422
    assert answer.json["type"] == "/problems/key-reused"
    assert RepoId("alice/other") not in service.registers


async def test_another_node_also_detects_a_misused_idempotency_key(
    service: FakeService, tmp_path: Path
) -> None:
    await create(create_app(service, make_config(tmp_path)), **{"Idempotency-Key": "k1"})
    other = create_app(service, make_config(tmp_path))
    body = {"repo_id": "alice/project", "head": "refs/heads/trunk"}
    answer = await ask(other, "POST", "/repos", json_body=body, headers={"Idempotency-Key": "k1"})
    assert answer.status == 422
    assert answer.json["type"] == "/problems/key-reused"


@pytest.mark.parametrize("key", ["", "two words", "k" * 129, "ü"])
async def test_a_malformed_key_is_422(app: Any, service: FakeService, key: str) -> None:
    assert (await create(app, **{"Idempotency-Key": key})).status == 422
    assert service.calls == []


@pytest.mark.parametrize(
    "name",
    [
        "",
        "alice",
        "a/b/c",
        "/b",
        "a/",
        "../etc",
        "a/..",
        "a/b..c",
        "a/b.git",
        "a/b.LOCK",
        "-a/b",
        "a/b c",
        "ä/b",
        "a/" + "b" * 101,
        "a/b\x00",
        "a\\b/c",
        "a/b\n",
        "a/.git",
    ],
)
async def test_an_invalid_name_is_422_and_has_no_effect(
    app: Any, service: FakeService, name: str
) -> None:
    answer = await create(app, name)
    assert answer.status == 422
    assert answer.json["type"] == "/problems/bad-name"
    assert service.calls == []


@pytest.mark.parametrize(
    "path", ["a..b/c", "a/b.git", "a%2Fb/c", "a/%00", "a/%ff", "a/b%0a", "%2e%2e/b", "a/b%5cc"]
)
@pytest.mark.parametrize("method", ["GET", "DELETE"])
async def test_an_invalid_name_in_a_path_is_422_and_has_no_effect(
    app: Any, service: FakeService, method: str, path: str
) -> None:
    assert (await ask(app, method, f"/repos/{path}")).status == 422
    assert service.calls == []


@pytest.mark.parametrize(
    "head",
    [
        "main",
        "refs/tags/v1",
        "refs/heads/a..b",
        "refs/heads/",
        "refs/replace/x",
        7,
        "refs/heads/\ud800",
    ],
)
async def test_a_creation_is_refused_if_its_head_is_not_a_branch(
    app: Any, service: FakeService, head: Any
) -> None:
    answer = await ask(app, "POST", "/repos", json_body={"repo_id": "a/b", "head": head})
    assert answer.status in (400, 422)
    assert service.calls == []


async def test_a_repository_is_created_with_the_requested_head(app: Any) -> None:
    await ask(app, "POST", "/repos", json_body={"repo_id": "a/b", "head": "refs/heads/trunk"})
    assert (await ask(app, "GET", "/repos/a/b")).json["head"] == "refs/heads/trunk"


async def test_a_repository_is_shown_with_version_digest_and_size(
    service: FakeService, tmp_path
) -> None:
    app = create_app(service, make_config(tmp_path))
    await create(app)
    answer = await ask(app, "GET", "/repos/alice/project")
    assert answer.json == {
        "limits": {"level": 10, "pack_bytes_max": 2 * 1024**3, "lfs_file_bytes_max": 4 * 1024**3},
        "path": str(tmp_path / "alice/project.git"),
        "unfinished": "",
        "object_format": "sha1",
        "object_format_fixed": False,
        "repo_id": "alice/project",
        "exists": True,
        "head": "refs/heads/main",
        "version": 1,
        "digest": service.registers[RepoId("alice/project")].position.digest,
        "size": 4096,
        "large_files": 0,
        "large_files_size": 0,
        "about": "",
    }
    assert answer.headers["x-gitquorum-version"] == "1"
    assert answer.headers["x-gitquorum-consistency"] == "linearizable"


@pytest.mark.parametrize("path", ["", "/refs", "/replicas", "/history", "/sweep"])
async def test_an_absent_repository_is_404_on_every_route(app: Any, path: str) -> None:
    answer = await ask(app, "GET", f"/repos/alice/none{path}")
    assert answer.status == 404
    assert answer.json["type"] == "/problems/repository-absent"


@pytest.mark.parametrize("path", ["", "/refs", "/replicas", "/history", "/sweep"])
async def test_only_local_reads_are_served_without_a_majority(
    app: Any, service: FakeService, path: str
) -> None:
    await create(app)
    service.reads_fail = True
    answer = await ask(app, "GET", f"/repos/alice/project{path}")
    assert answer.status == 503
    assert answer.json["type"] == "/problems/read-unavailable"
    assert "retry-after" in answer.headers
    local = await ask(
        app, "GET", f"/repos/alice/project{path}", headers={"X-Gitquorum-Consistency": "local"}
    )
    assert local.status == 200
    assert local.headers["x-gitquorum-consistency"] == "local"
    assert local.headers["x-gitquorum-version"] == "1"


async def test_the_configured_consistency_is_the_default(
    service: FakeService, tmp_path: Path
) -> None:
    app = create_app(service, make_config(tmp_path, consistency="local"))
    await create(app)
    service.reads_fail = True
    answer = await ask(app, "GET", "/repos/alice/project")
    assert answer.headers["x-gitquorum-consistency"] == "local"


@pytest.mark.parametrize("path", ["", "/refs", "/replicas", "/history", "/sweep"])
@pytest.mark.parametrize(
    ("given", "allowed"),
    [
        ([("X-Gitquorum-Consistency", "fresh")], "must be linearizable or local"),
        (
            [("X-Gitquorum-Consistency", "local"), ("X-Gitquorum-Consistency", "linearizable")],
            "must be linearizable or local",
        ),
        ([("X-Gitquorum-Consistency", "")], "must be linearizable or local"),
        *(
            (
                [("X-Gitquorum-Min-Version", value)],
                "must be given once, as an integer from 0 to 9007199254740991",
            )
            for value in (
                "",
                "-1",
                "1.5",
                "0x2a",
                "latest",
                "+4",
                "1_0",
                "9007199254740992",
                "9" * 40,
            )
        ),
        ([("X-Gitquorum-Min-Version", "1"), ("X-Gitquorum-Min-Version", "1")], "given once"),
    ],
    ids=str,
)
async def test_an_invalid_consistency_or_version_header_is_400(
    app: Any, service: FakeService, path: str, given: list[tuple[str, str]], allowed: str
) -> None:
    await create(app)
    service.calls.clear()
    answer = await ask(app, "GET", f"/repos/alice/project{path}", headers=given)
    assert answer.status == 400
    assert answer.json["type"] == "/problems/bad-header"
    assert answer.headers["content-type"] == "application/problem+json"
    assert given[0][0] in answer.json["detail"]
    assert allowed in answer.json["detail"]
    assert service.calls == []


async def test_every_repository_response_includes_the_repository_version(
    app: Any, service: FakeService
) -> None:
    made = await create(app)
    digest = service.registers[RepoId("alice/project")].position.digest
    assert made.headers["x-gitquorum-version"] == "1"
    assert made.headers["x-gitquorum-digest"] == digest
    for consistency in ("local", "linearizable"):
        for path in ("", "/refs", "/replicas", "/history"):
            asked = {"X-Gitquorum-Consistency": consistency.upper(), "X-Gitquorum-Min-Version": "1"}
            answer = await ask(app, "GET", f"/repos/alice/project{path}", headers=asked)
            shown = [
                answer.headers[f"x-gitquorum-{what}"]
                for what in ("version", "digest", "consistency")
            ]
            assert shown == ["1", digest, consistency]
    for headers, status in (({"X-Gitquorum-Min-Version": "7"}, 503), ({}, 404)):
        if status == 404:
            await ask(app, "DELETE", "/repos/alice/project")
        answer = await ask(app, "GET", "/repos/alice/project", headers=headers)
        assert answer.status == status
        assert answer.headers["x-gitquorum-version"] == ("1" if status == 503 else "2")
    service.reads_fail = True
    answer = await ask(app, "GET", "/repos/alice/project")
    assert answer.status == 503
    assert answer.headers["x-gitquorum-version"] == "2"


async def test_a_node_behind_the_requested_version_returns_503(app: Any) -> None:
    await create(app)
    answer = await ask(app, "GET", "/repos/alice/project", headers={"X-Gitquorum-Min-Version": "2"})
    assert answer.status == 503
    assert answer.json["type"] == "/problems/version-not-reached"
    assert answer.headers["retry-after"] == "1"
    assert "version 2" in answer.json["detail"]


async def test_a_deleted_repository_is_gone_and_deleting_it_again_is_404(app: Any) -> None:
    await create(app)
    answer = await ask(app, "DELETE", "/repos/alice/project")
    assert answer.status == 200
    assert answer.json["deleted"] is True
    assert answer.json["version"] == 2
    assert (await ask(app, "GET", "/repos/alice/project")).status == 404
    assert (await ask(app, "DELETE", "/repos/alice/project")).status == 404


async def test_a_deletion_retried_with_the_same_key_gets_the_original_response(app: Any) -> None:
    await create(app)
    first = await ask(app, "DELETE", "/repos/alice/project", headers={"Idempotency-Key": "d1"})
    again = await ask(app, "DELETE", "/repos/alice/project", headers={"Idempotency-Key": "d1"})
    assert again.status == 200
    assert again.json == first.json


@pytest.mark.parametrize(
    ("fate", "status"), [(OutcomeKind.ABORTED, 503), (OutcomeKind.UNKNOWN, 202)]
)
async def test_the_http_status_of_a_deletion_reflects_its_outcome(
    app: Any, service: FakeService, fate: OutcomeKind, status: int
) -> None:
    await create(app)
    service.fate = fate
    assert (await ask(app, "DELETE", "/repos/alice/project")).status == status


async def test_the_repository_list_is_paginated_with_a_cursor_and_a_link_header(app: Any) -> None:
    for n in range(5):
        await create(app, f"alice/p{n}")
    target = "/repos?limit=2"
    seen = []
    pages = 0
    while target:
        answer = await ask(app, "GET", target)
        seen += [one["repo_id"] for one in answer.json["repositories"]]
        pages += 1
        link = answer.headers.get("link", "")
        assert bool(link) == (answer.json["next"] is not None)
        target = link.partition("<")[2].partition(">")[0]
    assert seen == [f"alice/p{n}" for n in range(5)]
    assert pages == 3
    assert answer.headers["x-gitquorum-consistency"] == "local"


async def test_refs_are_paged_in_the_order_of_their_names(app: Any, service: FakeService) -> None:
    await create(app)
    names = [f"refs/heads/b{n:02}" for n in range(7)]
    service.update(
        "alice/project",
        [RefUpdate(RefName(name), ZERO_OID, Oid("ab" * 20)) for name in reversed(names)],
    )
    first = await ask(app, "GET", "/repos/alice/project/refs?limit=4")
    rest = await ask(app, "GET", f"/repos/alice/project/refs?limit=4&cursor={first.json['next']}")
    assert [ref["name"] for ref in first.json["refs"] + rest.json["refs"]] == names
    assert rest.json["next"] is None
    assert first.headers["x-gitquorum-version"] == "2"


async def test_history_shows_changes_with_their_certificates(
    app: Any, service: FakeService
) -> None:
    await create(app, **{"Idempotency-Key": "secret-key"})
    service.update(
        "alice/project", [RefUpdate(RefName("refs/heads/main"), ZERO_OID, Oid("ab" * 20))]
    )
    answer = await ask(app, "GET", "/repos/alice/project/history?limit=1")
    assert [change["kind"] for change in answer.json["changes"]] == ["create"]
    assert answer.json["next"] == 1
    assert b"secret-key" not in answer.body
    rest = await ask(app, "GET", "/repos/alice/project/history?since=1")
    (change,) = rest.json["changes"]
    assert change["requests"][0]["updates"][0]["ref"] == "refs/heads/main"
    assert change["certificate"]["decision"] == {
        "node_id": "node-1",
        "incarnation": 1,
        "signature": "c2lnbmF0dXJl",
    }
    assert (
        change["certificate"]["digest"]
        == change["digest"]
        == service.registers[RepoId("alice/project")].position.digest
    )
    assert rest.json["next"] is None


async def test_a_history_page_ends_early_if_it_has_too_many_updates(
    app: Any, service: FakeService
) -> None:
    await create(app)
    for batch in range(12):
        updates = [
            RefUpdate(RefName(f"refs/heads/{batch}/{n}"), ZERO_OID, Oid("ab" * 20))
            for n in range(1200)
        ]
        service.update("alice/project", updates)
    answer = await ask(app, "GET", "/repos/alice/project/history")
    assert len(answer.json["changes"]) == 11
    assert answer.json["next"] == 11
    request = answer.json["changes"][-1]["requests"][0]
    assert len(request["updates"]) == 1000
    assert request["update_count"] == 1200


async def test_the_replicas_endpoint_lists_every_node(app: Any) -> None:
    await create(app)
    answer = await ask(app, "GET", "/repos/alice/project/replicas")
    states = {one["node_id"]: (one["state"], one["version"]) for one in answer.json["replicas"]}
    assert states == {
        "node-1": ("current", 1),
        "node-2": ("lagging", 1),
        "node-3": ("offline", None),
    }


@pytest.mark.parametrize(
    "target",
    [
        "/repos?limit=0",
        "/repos?limit=1001",
        "/repos?limit=x",
        "/repos?limit=1&limit=2",
        "/repos?lmit=1",
        "/repos?cursor=!!",
        "/repos?cursor=YQ",
        "/repos?cursor=" + "Y" * 3000,
        "/repos/a/b?x=1",
        "/repos/a/b/history?since=-1",
        "/health?x",
        "/repos/a/b/history?since=99999999999999999999",
        "/repos/a/b/refs?limit=1e3",
        "/readyz?role=admin",
        "/transactions/x?y=",
    ],
)
async def test_a_query_that_is_not_understood_is_422(
    app: Any, service: FakeService, target: str
) -> None:
    answer = await ask(app, "GET", target)
    assert answer.status == 422, answer.body
    assert answer.json["type"] == "/problems/invalid-request", answer.body
    assert len(answer.body) < 2000
    assert service.calls == []


async def test_an_unknown_transaction_is_404_and_a_malformed_id_is_422(app: Any) -> None:
    answer = await ask(app, "GET", "/transactions/tx-none")
    assert answer.json["type"] == "/problems/transaction-absent"
    assert (await ask(app, "GET", "/transactions/-x")).status == 422
    assert (await ask(app, "GET", "/transactions/" + "x" * 129)).status == 422


@pytest.mark.parametrize(
    ("error", "slug"),
    [
        (Busy("full"), "busy"),
        (DiskRefused("ENOSPC"), "storage-failed"),
        (RuntimeError("secret"), "internal-error"),
    ],
)
async def test_an_error_response_does_not_leak_the_exception_text(
    app: Any, service: FakeService, error: Exception, slug: str
) -> None:
    service.error = error
    answer = await ask(app, "GET", "/repos")
    assert answer.json["type"] == f"/problems/{slug}"
    assert b"secret" not in answer.body
    assert b"Traceback" not in answer.body
    assert "retry-after" in answer.headers


async def test_a_replayed_response_takes_its_votes_from_the_certificate(
    service: FakeService, tmp_path: Path
) -> None:
    app = create_app(service, make_config(tmp_path, node_id="node-3"))
    await service.names.create(RepositoryName("a", "b"), by=Credential(), head=None, key="k")
    answer = await create(app, "a/b", **{"Idempotency-Key": "k"})
    assert answer.json["committed_on"] == ["node-1", "node-2"]
    assert answer.json["peers_confirmed"] == 1


async def test_a_transaction_lookup_uses_the_base_version_from_the_url(
    app: Any, service: FakeService
) -> None:
    txn = TxnId("tx-1")
    base = Base(RepoId("alice/project"), 41)
    address = transaction_path(Outcome(OutcomeKind.UNKNOWN, txn, base=base))
    assert address == "/transactions/tx-1?repo=alice/project&base=41"
    assert (await ask(app, "GET", address)).status == 404
    service.outcomes_at[txn, base] = TransactionRecord(
        txn, base.repository, "", NodeId(""), "", 0, OutcomeKind.ABORTED
    )
    bare = (await ask(app, "GET", address.replace("alice", "Alice"))).json
    assert bare["outcome"] == "aborted"
    assert bare["actor"] == ""
    assert bare["submitted_at"] is None
    service.fate = OutcomeKind.UNKNOWN
    await create(app)
    whole = (await ask(app, "GET", address)).json
    assert whole["outcome"] == "aborted"
    assert whole["kind"] == "create"
    assert len(whole["votes"]) == 3


@pytest.mark.parametrize(
    "query",
    ["repo=a/b", "base=1", "repo=a/b&base=-1", "repo=../b&base=1", "repo=a/b&base=1&base=2"],
)
async def test_an_incomplete_or_invalid_transaction_url_is_refused(
    app: Any, service: FakeService, query: str
) -> None:
    assert (await ask(app, "GET", f"/transactions/tx-1?{query}")).status == 422
    assert not service.calls

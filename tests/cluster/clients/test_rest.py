"""Tests the REST API on real nodes: repositories, histories, certificates, consistency and
health."""

import re
import secrets
from base64 import b64decode
from itertools import pairwise
from typing import Any

import pytest

from node.cli.client.repositories import next_page
from node.common.crypto.keys import Keyring, read_private
from node.config import Config
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.ids import Ballot, Digest, NodeId, Position, RepoId
from tests.support.cluster.harness import DEADLINE_S, NODES, Cluster, Work, timed
from tests.support.waiting import wait
from tests.support.wire import Reply, call, call_json

pytestmark = pytest.mark.cluster

LOCAL = {"X-Gitquorum-Consistency": "local"}


def fresh(label: str = "rest") -> str:
    return f"{label}/{secrets.token_hex(6)}"


def create(cluster: Cluster, node: int, name: str, **headers: str) -> Reply:
    return call_json(cluster.url(node), "POST", "/repos", {"repo_id": name}, **headers)


def get(cluster: Cluster, node: int, path: str, **headers: str) -> Reply:
    return call(
        cluster.url(node),
        "GET",
        path,
        headers={name.replace("_", "-"): value for name, value in headers.items()},
    )


def problem(reply: Reply, status: int, slug: str) -> dict[str, Any]:
    """Asserts that the reply is a complete problem document (RFC 9457), and returns it."""
    assert reply.status == status, reply
    assert reply.headers["content-type"] == "application/problem+json"
    body: dict[str, Any] = reply.json
    assert body["type"] == f"/problems/{slug}"
    assert body["status"] == status
    assert body["title"]
    assert body["detail"]
    assert body["request_id"] == reply.headers["x-request-id"]
    return body


# ---------------------------------------------------------------- create, delete


@pytest.mark.smoke
def test_a_repository_can_be_created_only_once_across_all_nodes(rabbitmq: Cluster) -> None:
    name = fresh()
    created = create(rabbitmq, 2, name)
    assert created.status == 201
    body = created.json
    assert body.pop("transaction_id")
    on = body.pop("committed_on")
    assert body == {
        "repo_id": name,
        "created": True,
        "replicated": True,
        "peers_confirmed": len(on) - 1,
        "quorum": 2,
        "version": 1,
    }
    assert {"node-2"} < set(on) <= {"node-1", "node-2", "node-3"}
    assert created.headers["x-gitquorum-version"] == "1"
    for node in NODES:
        again = create(rabbitmq, node, name)
        assert problem(again, 409, "repository-exists")["repo_id"] == name
        shown = get(rabbitmq, node, f"/repos/{name}").json
        assert shown["exists"] is True
        assert shown["version"] == 1
        assert shown["head"] == "refs/heads/main"
        assert shown["path"] == str(rabbitmq.bare(node, name))
        assert rabbitmq.bare(node, name).is_dir()
    assert rabbitmq.agree(name) == 1


@pytest.mark.smoke
def test_a_recreated_repository_continues_its_earlier_history(
    rabbitmq: Cluster, work: Work
) -> None:
    name = fresh()
    create(rabbitmq, 1, name)
    work.commit()
    work.git("push", "--quiet", rabbitmq.url(2, name), "HEAD:main")
    deleted = call(rabbitmq.url(3), "DELETE", f"/repos/{name}")
    assert deleted.status == 200
    assert deleted.json["deleted"] is True
    assert deleted.json["version"] == 4
    for node in NODES:
        problem(get(rabbitmq, node, f"/repos/{name}"), 404, "repository-absent")
        wait(lambda node=node: not rabbitmq.bare(node, name).exists(), 60, "its files are gone")
    problem(call(rabbitmq.url(1), "DELETE", f"/repos/{name}"), 404, "repository-absent")
    assert "not found" in work.git("push", rabbitmq.url(1, name), "HEAD:main", ok=False).err
    again = create(rabbitmq, 1, name)
    assert again.status == 201
    assert again.json["version"] == 5
    assert rabbitmq.agree(name) == 5
    kinds = [change["kind"] for change in rabbitmq.history(2, name)]
    assert kinds == ["create", "update", "label", "delete", "create"]
    assert rabbitmq.refs(3, name) == {}
    work.git("push", "--quiet", rabbitmq.url(3, name), "HEAD:main")
    assert rabbitmq.agree(name) == 6


@pytest.mark.smoke
def test_a_repeated_idempotency_key_gets_the_same_answer_from_every_node(rabbitmq: Cluster) -> None:
    name = fresh()
    key = secrets.token_hex(16)
    first = create(rabbitmq, 1, name, Idempotency_Key=key)
    assert first.status == 201
    for node in (2, 3, 1):
        again = create(rabbitmq, node, name, Idempotency_Key=key)
        assert again.status == 201, again
        same = ("repo_id", "created", "replicated", "quorum", "version", "transaction_id")
        assert {field: again.json[field] for field in same} == {
            field: first.json[field] for field in same
        }
        assert len(again.json["committed_on"]) >= 2
    assert rabbitmq.agree(name) == 1
    problem(create(rabbitmq, 2, name), 409, "repository-exists")
    problem(
        create(rabbitmq, 2, name, Idempotency_Key=secrets.token_hex(16)), 409, "repository-exists"
    )
    problem(create(rabbitmq, 1, fresh(), Idempotency_Key=key), 422, "key-reused")
    key = secrets.token_hex(16)
    removed = [
        call(rabbitmq.url(node), "DELETE", f"/repos/{name}", headers={"Idempotency-Key": key})
        for node in (3, 1, 2)
    ]
    assert [answer.status for answer in removed] == [200, 200, 200]
    assert len({answer.json["transaction_id"] for answer in removed}) == 1


def test_an_idempotency_key_is_honoured_by_a_node_that_was_down(direct: Cluster) -> None:
    name = fresh()
    key = secrets.token_hex(16)
    direct.kill(3)
    first = create(direct, 1, name, Idempotency_Key=key)
    assert first.json["committed_on"] == ["node-1", "node-2"]
    direct.start(3)
    wait(
        lambda: get(direct, 3, "/readyz?role=write").status == 200, 60, "node-3 has reached a peer"
    )
    again = create(direct, 3, name, Idempotency_Key=key)
    assert again.status == 201, again
    assert again.json["transaction_id"] == first.json["transaction_id"]
    assert again.json["version"] == 1


# ---------------------------------------------------------------- lists


def test_pages_of_the_repository_list_may_come_from_different_nodes(rabbitmq: Cluster) -> None:
    owner = f"pages-{secrets.token_hex(4)}"
    names = sorted(f"{owner}/r{number}" for number in range(7))
    for number, name in enumerate(names):
        assert create(rabbitmq, 1 + number % 3, name).status == 201
        rabbitmq.agree(name)
    found: list[str] = []
    path: str | None = "/repos?limit=3"
    turn = 0
    while path is not None:
        page = get(rabbitmq, 1 + turn % 3, path)
        assert page.status == 200
        assert page.headers["x-gitquorum-consistency"] == "local"
        assert len(page.json["repositories"]) <= 3
        found += [each["repo_id"] for each in page.json["repositories"]]
        path = next_page(page.headers.get("link"))
        assert (path is None) == (page.json["next"] is None)
        turn += 1
    assert [name for name in found if name.startswith(owner)] == names
    assert found == sorted(found, key=str.lower)
    assert len(set(found)) == len(found)


def test_refs_are_paged_in_order_with_their_peeled_targets(rabbitmq: Cluster, work: Work) -> None:
    name = fresh()
    create(rabbitmq, 1, name)
    work.commit()
    for number in range(5):
        work.git("tag", "-a", "-m", "x", f"v{number}")
    work.git("push", "--quiet", rabbitmq.url(1, name), "HEAD:main", "--tags")
    shown: list[dict[str, Any]] = []
    path: str | None = f"/repos/{name}/refs?limit=2"
    while path is not None:
        page = get(rabbitmq, 1 + len(shown) % 3, path)
        assert page.json["version"] == 2
        assert page.headers["x-gitquorum-version"] == "2"
        shown += page.json["refs"]
        path = next_page(page.headers.get("link"))
    assert {ref["name"]: ref["oid"] for ref in shown} == {**work.refs()}
    assert [ref["name"] for ref in shown] == sorted(ref["name"] for ref in shown)
    assert {ref["peeled"] for ref in shown if ref["name"].startswith("refs/tags/")} == {work.tip()}


# ---------------------------------------------------------------- certificates


def certificate_of(shown: dict[str, Any]) -> Certificate:
    round_, node, attempt = re.fullmatch(r"(\d+)\.(.+)\.(\d+)", shown["ballot"]).groups()

    def vote(each: dict[str, Any]) -> SignedVote:
        return SignedVote(
            NodeId(each["node_id"]), each["incarnation"], b64decode(each["signature"])
        )

    return Certificate(
        RepoId(shown["repository"]),
        Digest(shown["voters"]),
        shown["quorum"],
        Position(shown["version"], Digest(shown["digest"])),
        Ballot(int(round_), NodeId(node), int(attempt)),
        tuple(vote(each) for each in shown["votes"]),
        vote(shown["decision"]),
    )


@pytest.mark.smoke
def test_every_change_has_a_certificate_that_can_be_verified_offline(
    rabbitmq: Cluster, work: Work
) -> None:
    name = fresh()
    create(rabbitmq, 3, name)
    for node in NODES:
        work.commit()
        work.git("push", "--quiet", rabbitmq.url(node, name), "HEAD:main")
    rabbitmq.agree(name)
    config = Config.from_file(rabbitmq.home / "node-1" / "node.toml")
    public = {NodeId(member.id): member.public_keys for member in config.members}
    keys = Keyring(config.me, read_private(config.private_key), public)
    for node in NODES:
        changes = get(rabbitmq, node, f"/repos/{name}/history").json["changes"]
        assert [change["version"] for change in changes] == [1, 2, 3, 4]
        assert all(after["base_digest"] == before["digest"] for before, after in pairwise(changes))
        for change in changes:
            certificate = certificate_of(change["certificate"])
            assert certificate.flaw(config.voters, keys.verify) is None
            assert certificate.position == Position(change["version"], Digest(change["digest"]))
            forged = certificate_of({**change["certificate"], "digest": "ab" * 32})
            assert "signature" in str(forged.flaw(config.voters, keys.verify)), (
                "it is bound to its change"
            )
            short = certificate_of(
                {**change["certificate"], "votes": change["certificate"]["votes"][:1]}
            )
            assert "1 votes, but the quorum is 2" in str(short.flaw(config.voters, keys.verify))


def test_history_is_paged_and_shows_the_author_of_each_change(
    rabbitmq: Cluster, work: Work
) -> None:
    name = fresh()
    create(rabbitmq, 1, name)
    oids = []
    for _ in range(4):
        oids.append(work.commit())
        work.git("push", "--quiet", rabbitmq.url(3, name), "HEAD:main")
    page = get(rabbitmq, 2, f"/repos/{name}/history?since=1&limit=2")
    assert [change["version"] for change in page.json["changes"]] == [2, 3]
    assert page.json["next"] == 3
    rest = get(rabbitmq, 1, str(next_page(page.headers["link"])))
    assert [change["version"] for change in rest.json["changes"]] == [4, 5]
    assert rest.json["next"] is None
    updates = [
        change["requests"][0]["updates"][0]
        for answer in (page, rest)
        for change in answer.json["changes"]
    ]
    assert [update["new"] for update in updates] == oids
    assert all(after["old"] == before["new"] for before, after in pairwise(updates))
    assert {change["requests"][0]["node_id"] for change in rest.json["changes"]} == {"node-3"}


# ---------------------------------------------------------------- transactions


@pytest.mark.smoke
def test_a_transaction_can_be_looked_up_on_every_node(rabbitmq: Cluster, work: Work) -> None:
    name = fresh()
    made = create(rabbitmq, 1, name).json["transaction_id"]
    work.commit()
    pushed = work.git("push", rabbitmq.url(2, name), "HEAD:main").transaction
    for txn, kind, taker, version in (
        (made, "create", "node-1", 1),
        (pushed, "update", "node-2", 2),
    ):
        for node in NODES:
            shown = get(rabbitmq, node, f"/transactions/{txn}")
            assert shown.status == 200, shown
            body = shown.json
            assert body["transaction_id"] == txn
            assert body["repo_id"] == name
            assert body["kind"] == kind
            assert body["outcome"] == "committed"
            assert body["node_id"] == taker
            assert body["version"] == version
            assert body["quorum"] == 2
            assert len([vote for vote in body["votes"] if vote["vote"] == "yes"]) >= 2
            assert {"prepare", "decide"} <= body["phases_ms"].keys()
    problem(
        get(rabbitmq, 2, "/transactions/20200101-00000000000000000000"), 404, "transaction-absent"
    )


# ---------------------------------------------------------------- failures


def test_without_a_majority_only_local_reads_are_served(cluster: Cluster, work: Work) -> None:
    name = cluster.create(label="rest")
    oid = work.commit()
    work.git("push", "--quiet", cluster.url(1, name), "HEAD:main")
    cluster.agree(name)
    cluster.kill(2, 3)
    wait(
        lambda: get(cluster, 1, "/readyz?role=write").status == 503,
        30,
        "node-1 knows that it is alone",
    )

    path = f"/repos/{name}"
    for part in ("", "/refs", "/history", "/replicas"):
        stale = get(cluster, 1, path + part, X_Gitquorum_Consistency="local")
        assert stale.status == 200, stale
        assert stale.headers["x-gitquorum-consistency"] == "local"
        assert stale.headers["x-gitquorum-version"] == "2"
    for headers in ({}, {"X_Gitquorum_Consistency": "linearizable"}):
        with timed() as seconds:
            refused = get(cluster, 1, path, **headers)
            assert seconds() < 6
        problem(refused, 503, "read-unavailable")
        assert "retry-after" in refused.headers
    problem(get(cluster, 1, path, X_Gitquorum_Consistency="tomorrow"), 400, "bad-header")
    assert (
        "refs/heads/main"
        in work.git(
            "-c",
            "http.extraHeader=X-Gitquorum-Consistency: local",
            "ls-remote",
            cluster.url(1, name),
        ).out
    )
    assert work.git("ls-remote", cluster.url(1, name), ok=False).code != 0

    response = get(cluster, 1, f"{path}/replicas", X_Gitquorum_Consistency="local")
    replicas = {each["node_id"]: each for each in response.json["replicas"]}
    assert [replicas[f"node-{node}"]["state"] for node in NODES] == [
        "current",
        "offline",
        "offline",
    ]
    with timed() as seconds:
        answers = [create(cluster, 1, fresh()), call(cluster.url(1), "DELETE", path)]
        assert seconds() < 2 * DEADLINE_S
    for answer in answers:
        told = problem(answer, 503, "quorum-not-reached")
        assert "node-2" in told["detail"]
        assert "node-3" in told["detail"]
        assert told["transaction_id"]
        assert told["sent"] is False, "refused at once: nothing was sent"
        assert "retry-after" in answer.headers
    cluster.start(2, 3)
    assert cluster.agree(name) == 2
    assert cluster.refs(1, name) == {"refs/heads/main": oid}


@pytest.mark.smoke
def test_the_health_endpoint_reports_lost_and_recovered_peers(rabbitmq: Cluster) -> None:
    def health(node: int) -> dict[str, Any]:
        body: dict[str, Any] = get(rabbitmq, node, "/health").json
        return body

    whole = health(1)
    assert whole["node_id"] == "node-1"
    assert whole["status"] == "ok"
    assert whole["peer_count"] == 2
    assert whole["broker"]["name"] == rabbitmq.broker
    assert whole["broker"]["state"] == "up"
    assert 0 <= whole["cpu_percent"] <= 100
    assert 0 < whole["memory_percent"] < 100
    rabbitmq.kill(3)
    wait(lambda: health(1)["status"] == "degraded", 30, "one peer's loss is noticed")
    seen = {peer["node_id"]: peer for peer in health(1)["peers"]}
    assert seen["node-2"]["state"] == "alive"
    assert seen["node-3"]["state"] == "suspected"
    assert seen["node-3"]["reason"]
    assert get(rabbitmq, 1, "/readyz?role=write").status == 200, "two of three write"
    rabbitmq.kill(2)
    wait(
        lambda: get(rabbitmq, 1, "/readyz?role=write").status == 503,
        30,
        "the quorum's loss is noticed",
    )
    told = problem(get(rabbitmq, 1, "/readyz?role=write"), 503, "not-ready")
    assert told["role"] == "write"
    assert get(rabbitmq, 1, "/livez").json == {"status": "alive"}
    assert get(rabbitmq, 1, "/readyz").json == {"status": "ready", "role": "read"}
    assert health(1)["write_ready"] is False
    rabbitmq.start(2, 3)
    wait(lambda: health(1)["status"] == "ok", 60, "all is well again")
    assert get(rabbitmq, 1, "/readyz?role=write").status == 200


@pytest.mark.slow
@pytest.mark.long
def test_the_doctor_command_suggests_a_working_fix_for_a_dead_broker(own_rabbitmq: Cluster) -> None:
    own_rabbitmq.broker_kill()
    own_rabbitmq.kill(2)
    own_rabbitmq.start(2)
    own_rabbitmq.wait_ready()
    body = get(own_rabbitmq, 2, "/health").json
    assert body["status"] == "degraded"
    assert body["write_ready"] is True
    assert body["broker"]["state"] == "down"
    assert body["broker"]["detail"]
    assert body["broker"]["fallback"] == ["node-1", "node-3"]
    own_rabbitmq.create(2)
    assert "messages go over HTTP" in own_rabbitmq.status()["nodes"][1]["reason"]
    doctor = own_rabbitmq.cli("doctor", "--json", ok=False)
    assert doctor.code == 1
    fixes = {each["check"]: each["fix"] for each in doctor.json() if each["state"] == "problem"}
    assert fixes["broker in use"] == "gitquorum broker start"
    assert "broker connection" in fixes
    own_rabbitmq.broker_start()
    wait(lambda: get(own_rabbitmq, 2, "/health").json["status"] == "ok", 60, "it is back")


# ---------------------------------------------------------------- the document


def test_a_node_serves_the_openapi_document_and_describes_problem_types(rabbitmq: Cluster) -> None:
    paths = get(rabbitmq, 2, "/openapi.json").json["paths"]
    assert {
        "/repos",
        "/repos/{owner}/{repo}/history",
        "/transactions/{transaction_id}",
        "/health",
    } <= paths.keys()
    refused = get(rabbitmq, 3, "/repos/no/such")
    kind = get(rabbitmq, 1, problem(refused, 404, "repository-absent")["type"])
    assert kind.status == 200
    assert kind.json["status"] == 404
    named = get(rabbitmq, 1, "/repos/no/such", X_Request_Id="asked-by-a-test")
    assert named.json["request_id"] == named.headers["x-request-id"] == "asked-by-a-test"

"""Creates and deletes repositories on real nodes, with and without a quorum."""

import pytest

from node.command.client import request
from tests.support.cluster.harness import ABORT_S, DEADLINE_S, NODES, Cluster, Work, git, timed
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


def test_a_recreated_repository_continues_the_old_version_numbers(direct: Cluster, work: Work) -> None:
    name = direct.create()
    oid = work.commit()
    work.git("push", direct.url(1, name), "HEAD:main")
    direct.cli("repo", "delete", name, "--yes", "--node", "2")
    for node in NODES:
        assert direct.get(node, f"/repos/{name}").status == 404
        wait(lambda node=node: not direct.bare(node, name).exists(), 60, f"node-{node} removes it")  # type: ignore[misc]
    refused = work.git("push", direct.url(3, name), "HEAD:main", ok=False)
    assert "does not exist" in refused.err
    again = direct.post(3, "/repos", {"repo_id": name})
    assert (again.status, again.body["version"]) == (201, 5)
    assert direct.ls_remote(1, name) == {}
    work.git("push", direct.url(2, name), "HEAD:main")
    assert direct.agree(name) == 6
    for node in NODES:
        assert direct.disk_refs(node, name) == {"refs/heads/main": oid}
        git("fsck", "--strict", cwd=direct.bare(node, name))


@pytest.mark.slow
@pytest.mark.alone
def test_without_a_quorum_a_write_returns_202_if_it_was_sent_and_503_otherwise(direct: Cluster, work: Work) -> None:
    """A write is in doubt only if it was sent. Node 1 still owns the ballot, so it sends its next write at once (C2)."""
    name = direct.create(1, "doubt")
    work.commit()
    work.git("push", direct.url(1, name), "HEAD:main")
    direct.agree(name)
    direct.pause(2)
    direct.pause(3)
    with timed() as seconds:
        unknown = request(direct.url(1), "PATCH", f"/repos/{name}", body={"head": "refs/heads/main"})
        assert seconds() < DEADLINE_S + ABORT_S + 1
    assert unknown.status == 202, unknown
    assert str(unknown.location).startswith(f"/transactions/{unknown.body['transaction_id']}?repo=")
    assert "node-2" in unknown.body["detail"]
    assert direct.get(1, unknown.location).body["outcome"] == "unknown"
    wait(lambda: direct.get(1, "/readyz?role=write").status == 503, 60, "the silence is noticed")
    with timed() as seconds:
        refused = direct.post(1, "/repos", {"repo_id": f"{name}-2"})
        assert seconds() < 1, "refused at once"
    assert refused.status == 503
    assert refused.body["type"] == "/problems/quorum-not-reached"
    assert refused.body["sent"] is False
    assert "node-2" in refused.body["detail"]
    assert "node-3" in refused.body["detail"]
    direct.resume(2)
    direct.resume(3)
    wait(direct.ready, 60, "all well again")
    path = str(unknown.location)
    wait(lambda: direct.get(2, path).body.get("outcome") in ("committed", "aborted"), 60, "the doubtful write is settled")
    outcome = direct.get(2, path).body["outcome"]
    assert {direct.get(node, f"/repos/{name}").body["version"] for node in NODES} == {3 if outcome == "committed" else 2}
    assert {direct.get(node, f"/repos/{name}-2").status for node in NODES} == {404}

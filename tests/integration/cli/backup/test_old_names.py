"""Release c5eb477 allowed names that end in a dot.
Such repositories can be restored, but have no access record."""

import pytest

from node.cli.client.rest import acting_with, request
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.protocol.model.names import RepositoryName
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import Operated, operated

NAMES = ["ada/etc.", "inc./web"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node")) as node:
        node.do("PATCH", "/access", {"ada": {"kind": "user"}})
        work = node.server.work()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(RepositoryName, "new", RepositoryName.parse)
            for name in NAMES:
                node.do("POST", "/repos", {"repo_id": name})
                node.git("push", node.remote(name), "main", cwd=work)
        yield node


def test_an_access_record_is_refused_if_the_repository_name_ends_in_a_dot(node):
    answer = request(node.url, "PATCH", "/access", body={"ada/etc.": {"public": True}})
    assert answer.status == 422, answer
    assert "ends in a dot" in answer.body["detail"]
    node.do("PATCH", "/access", {"inc./web": {"public": True}})


@pytest.mark.long
def test_repositories_with_legacy_names_are_restored(node, tmp_path):
    def refs():
        return [node.do("GET", f"/repos/{name}/refs")["refs"] for name in NAMES]

    before = refs()
    backup(node.url, tmp_path / "backup", None, Recorder())
    for name in NAMES:
        node.do("DELETE", f"/repos/{name}")
    assert restore(node.url, tmp_path / "backup", Recorder(), only=NAMES)["restored"] == NAMES
    assert refs() == before


@pytest.mark.long
def test_only_a_restore_by_a_cluster_admin_can_create_a_legacy_name(node):
    assert request(node.url, "POST", "/repos", body={"repo_id": "ada/new."}).status == 422
    token = node.do("POST", "/tokens", {"for": "ada", "name": "t", "may": "all"})["token"]
    ada = Operated(node.server)
    ada.secret = lambda url="": token
    with acting_with(ada):
        for name, status in (("new.", 422), ("new", 201)):
            key = {"Idempotency-Key": f"restore-{name}"}
            assert (
                request(
                    node.url, "POST", "/repos", body={"repo_id": f"ada/{name}"}, headers=key
                ).status
                == status
            )

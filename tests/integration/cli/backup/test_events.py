"""After a restore, a receiver takes new events for new ones, whichever fields it remembers."""

import pytest

from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.integration.cli.backup.successors import new_cluster
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.waiting import wait

pytestmark = pytest.mark.slow

TARGET = "https://ci.example.org"


def event_of_a_push(node, name):
    node.do("POST", "/repos", {"repo_id": name})
    node.git("push", node.remote(name), "main", cwd=node.server.work(commits=1))
    taken = node.server.service.cluster.receiver.taken
    wait(lambda: any(each.data["refs"] for each in taken), 60, "the event arrives")
    return taken[-1]


@pytest.mark.long
def test_a_repository_that_is_made_again_after_a_restore_has_new_events(tmp_path):
    """The backup knows nothing of it, so it has the same ID and the same versions as before."""
    with operated(tmp_path / "old", hook_targets=(TARGET,)) as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        node.do("POST", "/hooks", {"name": "ci", "url": f"{TARGET}/ci", "repos": ["acme/*"]})
        backup(node.url, tmp_path / "backups", None, Recorder())
        lost = event_of_a_push(node, "acme/web")
    with new_cluster(tmp_path, hook_targets=(TARGET,)) as node:
        restore(node.url, tmp_path / "backups", Recorder())
        new = event_of_a_push(node, "acme/web")
    assert new.data["to"] == lost.data["to"]
    assert new.data["id"].startswith(f"{lost.data['id']}@")
    assert new.headers["webhook-id"] != lost.headers["webhook-id"]

"""Tests the commands that ``doctor`` prints for nodes that have moved."""

from node.cli.client.rest import NodeAnswer, NodeSilent
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.diagnose.doctor import network

OLD = "http://127.0.0.1:3002"
NEW = "http://127.0.0.1:4002"
UPDATE = (f"gitquorum node update node-2 --url {OLD} --node node-1",)


def statuses(folder, *, known_at, serving):
    peer = {"node_id": "node-2", "url": NEW, "state": "suspected", "reason": "refused", "code": ""}
    return {
        ClusterNode("node-1", 0, folder, "http://127.0.0.1:3001"): {
            "serving": True,
            "health": {"peers": [peer]},
        },
        ClusterNode("node-2", 0, folder / "node-2", known_at): {"serving": serving, "health": None},
    }


def test_a_peer_that_uses_an_outdated_address_is_told_the_true_one(tmp_path):
    (check,) = network.peers_connected(statuses(tmp_path, known_at=OLD, serving=True))
    assert check.commands == UPDATE


def test_a_former_address_is_suggested_only_if_a_node_answers_there(tmp_path, monkeypatch):
    def request(url, *_, unknown, **__):
        assert unknown, "no credential goes to a former address"
        if url not in listening:
            raise NodeSilent("refused", sent=False)
        return NodeAnswer(200, {})

    listening = set()
    found = statuses(tmp_path, known_at=NEW, serving=False)
    (tmp_path / "node.toml").write_text(f'[[members]]\nid = "node-2"\nurl = "{OLD}/"\n')
    monkeypatch.setattr(network, "request", request)
    assert network.moved_back(Home(tmp_path), found) == []
    listening.add(OLD)
    assert [each.commands for each in network.moved_back(Home(tmp_path), found)] == [UPDATE]

"""A reset moves a node's data aside and deletes none of it (I7)."""

from pathlib import Path

import pytest

from node.cluster.peers.founding import FoundingRecord
from node.records.catalog.nodes import NodeList, NodeRecord
from node.storage.node_list import DiskFolder, load_nodes
from node.storage.reset import former_data, request_reset, reset_if_requested

CONTENT = (".journal/journal.sqlite", "acme/web.git/HEAD", ".lfs/ab/file")
NODES = NodeList(3, {"node-1": NodeRecord("http://127.0.0.1:3001")}, ("node-1",))


@pytest.fixture
async def node(tmp_path):
    data = tmp_path / "data"
    key = tmp_path / "key.pem"
    for name in CONTENT:
        (data / name).parent.mkdir(parents=True)
        (data / name).write_text(name)
    for folder in (DiskFolder.of_data(data), DiskFolder.of_key(key)):
        await folder.save_founding(FoundingRecord(("a journal",)))
        await folder.save_nodes(NODES)
    return data, key


@pytest.mark.parametrize("may_found", [False, True])
@pytest.mark.parametrize("renames", range(6))
def test_an_interrupted_reset_is_finished_at_the_next_start(node, monkeypatch, renames, may_found):
    data, key = node
    assert reset_if_requested(data, key) is None
    former = request_reset(data, may_found=may_found)
    rename = Path.rename
    done = []

    def interrupted(path, target):
        done.append(rename(path, target))
        if len(done) == renames:
            raise KeyboardInterrupt

    monkeypatch.setattr(Path, "rename", interrupted)
    if renames:
        with pytest.raises(KeyboardInterrupt):
            reset_if_requested(data, key)
    assert reset_if_requested(data, key) == former
    assert [(former / name).read_text() for name in CONTENT] == list(CONTENT)
    assert former_data(data) == [former]
    assert load_nodes(data, key) is None
    assert reset_if_requested(data, key) is None
    assert DiskFolder.of_data(data).read()[0] == (None if may_found else FoundingRecord())
    assert DiskFolder.of_key(key).read() == (None, None)


def test_a_damaged_founding_record_still_proves_earlier_cluster_membership(node):
    folder = DiskFolder.of_key(node[1])
    whole = folder.founding_file.read_bytes()
    for damaged in (b"", whole[:40], whole.replace(b"a journal", b"b journal"), b"[]", b"\xff\xfe"):
        folder.founding_file.write_bytes(damaged)
        assert folder.read()[0] == FoundingRecord()


async def test_the_node_list_of_another_cluster_is_ignored_even_if_it_is_newer(node):
    data, key = node
    newer = NodeList(9, NODES.nodes, NODES.founders)
    await DiskFolder.of_key(key).save_nodes(newer)
    assert load_nodes(data, key) == newer
    await DiskFolder.of_key(key).save_founding(FoundingRecord(("another journal",)))
    assert load_nodes(data, key) == NODES

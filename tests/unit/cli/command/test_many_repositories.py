"""Backups and ``dataloss`` store their per-repository data in temporary files."""

import json
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from node.cli.backup.folder.backup_set import UNPAGED_FORMAT, Backup, Saved, backup_file, file_of
from node.cli.backup.folder.objects import objects_of
from node.cli.backup.folder.opening import writing
from node.cli.backup.folder.proof import value_in
from node.cli.backup.prune.prune import remove_old
from node.cli.backup.prune.retention import Keep
from node.cli.client.disk_map import DiskMap, TemporaryFileFailed
from node.cli.client.errors import CommandError
from node.cli.command.backup.verify import verify
from node.cli.command.output import Output, json_pieces
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose import dataloss
from node.cli.diagnose.dataloss import Holding, Source
from node.protocol.model.refs import Ref, RefTable
from node.protocol.recovery.catch_up import HistoryRefused
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import entry_tag
from tests.support.values.backup import NAME, SIGNERS, snapshot


def test_a_disk_map_iterates_in_order_even_if_modified_between_pages(monkeypatch):
    monkeypatch.setattr("node.cli.client.disk_map.PAGE", 2)
    numbers = DiskMap(int, zip("edcba", range(5), strict=True))
    assert numbers["a"] == 4
    assert numbers.get("z") is None
    numbers["z"] = 9
    for key, number in numbers.items():
        if number % 2:
            del numbers[key]
    assert list(numbers.items()) == [("a", 4), ("c", 2), ("e", 0)]
    assert len(numbers) == 3
    assert "z" not in numbers
    encoded = "".join(
        json_pieces(
            {"keys": numbers.keys(), "values": numbers.values(), "none": {}.keys()}, indent=2
        )
    )
    assert encoded == json.dumps(
        {"keys": ["a", "c", "e"], "values": [4, 2, 0], "none": []}, indent=2
    )


def test_a_full_temporary_folder_is_reported_with_advice():
    texts = DiskMap(str)
    texts._db.execute("PRAGMA max_page_count = 3")
    with pytest.raises(TemporaryFileFailed, match="is full; set TMPDIR"):
        texts["a"] = "a" * 100_000


def test_a_missing_temporary_folder_is_not_blamed_on_the_backup_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    register = replace(snapshot().register, packs={})
    with (
        pytest.raises(TemporaryFileFailed, match="set TMPDIR"),
        writing(tmp_path) as folder,
        objects_of(folder, register),
    ):
        pass


def test_pruning_removes_nothing_if_the_temporary_folder_is_full(tmp_path, monkeypatch):
    def fail(*_):
        raise TemporaryFileFailed(OSError("the disk is full"))

    with writing(tmp_path) as folder:
        unneeded = file_of(folder.stored.put([b"old"], "pack"), "pack")
        for _ in range(2):
            folder.add(Backup("now", SIGNERS, {}, {}, ()))
        monkeypatch.setattr(DiskMap, "__setitem__", fail)
        with pytest.raises(TemporaryFileFailed, match="set TMPDIR"):
            remove_old(folder, Keep(1))
        assert folder.numbers() == [1, 2]
        assert list(folder.files()) == [unneeded]


def test_verifying_a_snapshot_does_not_load_the_repository_list_into_memory(monkeypatch):
    monkeypatch.setattr("node.protocol.recovery.snapshot.REFS_PER_PAGE", 2)
    monkeypatch.setattr("node.protocol.model.certificate.Certificate.flaw", lambda *_: None)
    refs = {"refs/tags/ada": Ref("1" * 40)} | {
        entry_tag(f"acme/{name}"): Ref("2" * 40) for name in "abc"
    }
    made = snapshot()
    register = replace(made.register, repository=ACCESS_REPOSITORY.key, refs=RefTable(refs))
    change = replace(
        made.entry.change,
        repository=ACCESS_REPOSITORY.key,
        name=ACCESS_REPOSITORY.key,
        value=register.value,
    )
    certificate = replace(
        made.entry.certificate, repository=ACCESS_REPOSITORY.key, position=change.position
    )
    made = replace(
        made, register=register, entry=replace(made.entry, change=change, certificate=certificate)
    )
    first, second = (msgspec.json.encode(made.page(number)) for number in range(2))
    assert list(value_in([first, second], ACCESS_REPOSITORY.key, SIGNERS).refs) == ["refs/tags/ada"]
    assert dict(value_in([first, second], ACCESS_REPOSITORY.key, SIGNERS, omits=None).refs) == refs
    for lines in ([first], [first, second, second], [first, second.replace(b"acme/c", b"acme/d")]):
        with pytest.raises(HistoryRefused, match="not the value"):
            value_in(lines, ACCESS_REPOSITORY.key, SIGNERS)


def test_a_large_backup_uses_separate_table_files(tmp_path, monkeypatch, capsys):
    made = snapshot()
    with writing(tmp_path) as folder:
        saved = Saved(
            made.register.position,
            folder.stored.put([msgspec.json.encode(made.page(0))], "snapshot"),
        )
        folder.add(
            Backup("now", SIGNERS, {NAME: saved}, {}, (), {NAME: "acme/Web"}), UNPAGED_FORMAT
        )
        monkeypatch.setattr("node.cli.backup.folder.backup_set.INLINE_MAX", 0)
        for name in ("acme/old", "acme/new", "acme/new"):
            folder.add(Backup("now", SIGNERS, {NAME: saved}, {}, (), {NAME: name}), UNPAGED_FORMAT)
        assert json.loads((tmp_path / backup_file(1)).read_bytes())["backup"]["names"] == {
            NAME: "acme/Web"
        }
        assert remove_old(folder, Keep(2)).removed == [1, 2]
        last = folder.backup(4)
        tables = [file_of(digest, "table") for digest in last.tables]
        assert last.repositories == {NAME: saved}
        assert last.names == {NAME: "acme/new"}
        assert set(folder.files()) == {file_of(saved.snapshot, "snapshot"), *tables}
    (tmp_path / tables[1]).write_bytes(b"")
    with pytest.raises(CommandError, match="damaged file"):
        verify(tmp_path, Output(as_json=True))
    (damage,) = json.loads(capsys.readouterr().out)["damaged"]
    assert damage["file"] == tables[1]
    assert damage["backups"] == [3, 4]
    assert damage["repositories"] == ["all repositories"]


def test_dataloss_loads_only_the_relevant_entries_of_the_repository_list(monkeypatch):
    stays = {"same": "1", "moved": "2", "deleted": "3", "accepted": "4", "recent": "5"}
    disks = {"node-2": {**stays, "moved": "6", "new": "7"}, "node-3": {"same": "0"}}
    del disks["node-2"]["deleted"]
    monkeypatch.setattr(
        dataloss, "_stored_refs", lambda node, names: [(ACCESS_REPOSITORY.key, stays)]
    )
    monkeypatch.setattr(
        dataloss, "_read_refs", lambda node, names: [(ACCESS_REPOSITORY.key, disks[node.id])]
    )
    sources = [Source("node-1", "answers"), Source("node-2", "disk"), Source("node-3", "disk")]
    for source, held in zip(
        sources,
        (Holding(3, "a"), Holding(4, "b", accepted=(("accepted", "8"),)), Holding(1, "c")),
        strict=True,
    ):
        source.holds[ACCESS_REPOSITORY.key] = held
    dataloss._add_refs(
        [ClusterNode(source.id, 3000, Path("/nowhere")) for source in sources],
        sources,
        [ACCESS_REPOSITORY.key],
    )
    assert set(sources[0].holds[ACCESS_REPOSITORY.key].refs) == {"moved", "deleted", "accepted"}
    found = dataloss._repository(ACCESS_REPOSITORY.key, sources)
    assert [
        (each["ref"], each["oid"], each["kept"]) for each in (*found["lost"], *found["undecided"])
    ] == [
        ("moved", "6", "2"),
        ("new", "7", None),
        ("deleted", None, "3"),
        ("accepted", "8", "4"),
    ]

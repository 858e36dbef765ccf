"""A paged table behaves like a dictionary, and a change writes only the pages on its path."""

import random

import pytest

from node.cli.backup.folder.files import digest_in
from node.cli.backup.folder.opening import writing
from node.cli.backup.folder.records import Damaged
from node.cli.backup.folder.tables import Edited, Table, starting_with


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr("node.cli.backup.folder.tables.PAGE_BYTES", 200)
    monkeypatch.setattr("node.cli.backup.folder.tables.ROOT_BYTES", 200)
    monkeypatch.setattr("os.fsync", lambda _: None)
    with writing(tmp_path) as folder:
        yield folder


def table_of(folder, rows):
    return Table(folder.stored, int, Edited(int, rows).written(folder.stored, 0))


@pytest.mark.parametrize("seed", range(3))
def test_every_version_keeps_its_rows(folder, seed):
    rng = random.Random(seed)
    versions = [(Table(folder.stored, int), {})]
    for deleting in (0.0, 0.3, 0.0, 0.6, 1.0, 0.1):
        table, rows = versions[-1]
        edited = Edited(int, table)
        rows = dict(rows)
        for _ in range(rng.choice((1, 30, 300))):
            if rows and rng.random() < deleting:
                key = rng.choice(sorted(rows))
                del rows[key], edited[key]
            else:
                key = f"{rng.choice('abc')}/{rng.randrange(400)}"
                rows[key] = edited[key] = rng.randrange(3)
        assert list(edited.items()) == sorted(rows.items())
        assert len(edited) == len(rows)
        assert starting_with(edited, "b/") == [key for key in sorted(rows) if key[0] == "b"]
        root = edited.written(folder.stored, rng.choice((0, 100)))
        versions.append((Table(folder.stored, int, root), rows))

    for table, rows in versions:
        assert list(table.items()) == sorted(rows.items())
        assert len(table) == len(rows)
        assert {key: table[key] for key in rows} == rows
        assert "0" not in table
        assert "b/x" not in table
        assert list(table.keys_from("b/2")) == [key for key in sorted(rows) if key >= "b/2"]


def test_a_change_writes_one_page_and_its_spare_for_each_level(folder):
    table = table_of(folder, {f"r{number:04}": number for number in range(1000)})
    before = set(folder.files())
    root = table.written([("r0500", 0)], 0)
    assert root.height >= 3
    assert len(set(folder.files()) - before) == 2 * root.height


def test_a_walk_skips_the_pages_that_it_has_seen(folder):
    table = table_of(folder, {f"r{number:04}": number for number in range(1000)})
    seen = {}
    assert len(list(table.walk(seen))) == 1000
    assert seen.keys() == set(map(digest_in, folder.files()))
    later = Table(folder.stored, int, table.written([("r0500", 0)], 0))
    rows = dict(later.walk(seen))
    assert rows["r0500"] == 0
    assert len(rows) < 50


def test_a_page_is_lost_only_with_its_spare_and_then_concerns_only_its_rows(folder, tmp_path):
    root = table_of(folder, {f"r{number:04}": number for number in range(1000)}).root
    page = next(
        each for each in tmp_path.glob("files/*/*.table") if b'"r0500":500' in each.read_bytes()
    )
    page.write_bytes(b"")
    assert len(dict(Table(folder.stored, int, root).items())) == 1000
    page.with_suffix(".spare").unlink()
    table = Table(folder.stored, int, root)
    assert table["r0001"] == 1
    with pytest.raises(Damaged, match="does not match its checksum"):
        table.get("r0500")
    lost = []
    assert 950 < len(list(table.walk({}, lost))) < 1000
    assert len(lost) == 1

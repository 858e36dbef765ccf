"""``gitquorum dataloss`` lists the refs stored only on an unreachable node, and reports whether
other losses are possible."""

import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.cli.client.errors import CommandError
from node.cli.command.integrity import dataloss as command
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose import dataloss, journals
from node.cli.diagnose.dataloss import (
    Holding,
    Source,
    _add_refs,
    _certain,
    _read,
    _read_refs,
    _repository,
)
from node.common.ports.errors import JournalDamaged
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.storage.journal.journal import SqliteJournal
from tests.support.values.journal import (
    MAIN,
    ME,
    REPO,
    accept,
    ballot,
    commit,
    create,
    oid,
    point,
    update,
)

OLD = Holding(3, "a" * 64, {"refs/heads/main": "1", "refs/heads/gone": "2"})
NEW = Holding(4, "b" * 64, {"refs/heads/main": "3", "refs/heads/new": "4"})
OTHER = Holding(3, "c" * 64, {"refs/heads/main": "9", "refs/heads/gone": "2"})


def lost(*sources: Source) -> list[tuple[str, str, str | None, str | None]]:
    found = _repository("alice/one", list(sources))
    return [(each["node_id"], each["ref"], each["oid"], each["kept"]) for each in found["lost"]]


def source(node: str, how: str, holding: Holding | None) -> Source:
    return Source(node, how, holds={"alice/one": holding} if holding else {})


def test_refs_stored_only_on_an_unreachable_node_are_listed() -> None:
    assert lost(source("node-1", "answers", OLD), source("node-2", "disk", NEW)) == [
        ("node-2", "refs/heads/main", "3", "1"),
        ("node-2", "refs/heads/new", "4", None),
        ("node-2", "refs/heads/gone", None, "2"),
    ]


def test_no_loss_is_reported_for_a_disk_that_is_behind() -> None:
    assert (
        lost(
            source("node-1", "answers", NEW),
            source("node-2", "disk", OLD),
            source("node-3", "disk", None),
        )
        == []
    )


def test_diverged_replicas_at_the_same_version_are_reported_as_data_loss() -> None:
    assert lost(source("node-1", "answers", OLD), source("node-2", "answers", OTHER)) == [
        ("node-2", "refs/heads/main", "9", "1")
    ]


def test_a_repository_without_a_reachable_copy_is_reported_as_entirely_lost() -> None:
    assert len(lost(source("node-1", "answers", None), source("node-2", "disk", NEW))) == 2


async def test_reading_the_journal_of_a_dead_node_does_not_modify_it(tmp_path: Path) -> None:
    place = ClusterNode("node-1", 3001, tmp_path)
    place.data.mkdir()
    journal = SqliteJournal.open(place.data, node=ME, cluster="test")
    first = create()
    second = update(first, "t-2", point(new=5))
    for change in (first, second):
        await journal.write(commit(change), at_ms=1)
    await journal.write(accept(ballot(1, 1), update(second, "t-3", point(new=6, old=5))), at_ms=1)
    before = sorted(
        (path.name, path.stat().st_mtime_ns) for path in (place.data / ".journal").iterdir()
    )
    holds, _ = _read(place)
    held = holds[str(REPO)]
    assert held.version == 2
    assert held.in_doubt is True
    assert list(_read_refs(place, [REPO])) == [(REPO, {str(MAIN): oid(5)})]
    assert held.accepted == ((str(MAIN), oid(6)),)
    assert (
        sorted((path.name, path.stat().st_mtime_ns) for path in (place.data / ".journal").iterdir())
        == before
    )
    await journal.close()
    with pytest.raises(FileNotFoundError):
        _read(ClusterNode("node-2", 3002, tmp_path / "nowhere"))


def run(monkeypatch: pytest.MonkeyPatch, *sources: Source) -> tuple[dict[str, Any], str]:
    """Runs the command and returns its result and its error message, if any."""
    by_id = {source.id: source for source in sources}
    places = [ClusterNode(source.id, 3000, Path("/nowhere")) for source in sources]
    monkeypatch.setattr(dataloss, "_source", lambda node: by_id[node.id])
    said: list[dict[str, Any]] = []
    output: Any = SimpleNamespace(as_json=True, result=lambda result, _: said.append(result))
    home: Any = SimpleNamespace(load=lambda: SimpleNamespace(nodes=places))
    try:
        command.dataloss(home, output)
    except CommandError as error:
        return said[0], str(error)
    return said[0], ""


def test_a_change_accepted_by_an_unreachable_node_is_reported_as_possibly_acknowledged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The lost coordinator may have counted the unreachable node's vote and acknowledged the
    push."""
    silent = Holding(3, "a" * 64, OLD.refs, in_doubt=True, accepted=(("refs/heads/main", "7"),))
    sources = (
        source("node-1", "answers", OLD),
        source("node-2", "disk", silent),
        source("node-3", "nothing", None),
    )
    result, said = run(monkeypatch, *sources)
    assert "may have been acknowledged" in said
    (repository,) = result["repositories"]
    assert repository["undecided"] == [
        {"node_id": "node-2", "ref": "refs/heads/main", "oid": "7", "kept": "1"}
    ]
    settled = Holding(4, "b" * 64, NEW.refs)
    result, said = run(monkeypatch, source("node-1", "answers", settled), *sources[1:])
    # Version 4 is decided, whatever it is.
    assert result["undecided"] is False
    assert said == ""


async def test_dataloss_reads_every_page_of_repositories(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Stopping after one page would wrongly report that nothing would be lost."""
    monkeypatch.setattr(dataloss, "PAGE", 2)
    place = ClusterNode("node-1", 3001, tmp_path)
    place.data.mkdir()
    journal = SqliteJournal.open(place.data, node=ME, cluster="test")
    created = [create(f"t-{number}", repository=RepoId(f"o/r{number}")) for number in range(5)]
    for change in (*created, update(created[-1], "t-push", point(new=5))):
        await journal.write(commit(change), at_ms=1)
    await journal.close()
    holds = {str(change.repository): Holding(1, change.position.digest) for change in created}
    sources = [
        Source("node-1", "disk", holds=_read(place)[0]),
        Source("node-2", "answers", holds=holds),
    ]
    monkeypatch.setattr(
        dataloss,
        "_stored_refs",
        lambda node, names: [(name, {}) for name in names],
    )
    _add_refs([place, place], sources, sorted(holds))
    assert [
        name for source in sources for name, held in source.holds.items() if held.refs is not None
    ] == ["o/r4"] * 2
    assert _repository("o/r4", sources)["lost"] == [
        {"node_id": "node-1", "ref": MAIN, "oid": oid(5), "kept": None}
    ]


def test_the_report_is_uncertain_if_a_node_has_lost_its_journal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    wiped = Source(
        "node-2", "disk", "503", forgot="it has lost its earlier data: its journal is empty"
    )
    result, said = run(
        monkeypatch, source("node-1", "answers", OLD), wiped, source("node-3", "nothing", None)
    )
    assert not result["certain"]
    assert "only node-2, node-3 held" in said


async def test_dataloss_reads_from_the_journal_whether_a_node_has_lost_data(tmp_path: Path) -> None:
    place = ClusterNode("node-1", 3001, tmp_path)
    place.data.mkdir()
    journal = SqliteJournal.open(place.data, node=ME, cluster="test")
    assert _read(place)[1].endswith("it is new")
    await journal.epochs.found(("a",), 1)
    assert _read(place)[1] == ""
    await journal.epochs.mark_rejoining("its disk was lost", 2)
    assert _read(place)[1].endswith("its disk was lost")
    (place.data / ".journal" / "journal.sqlite-wal").rename(tmp_path / "wal")
    with pytest.raises(JournalDamaged, match="is missing"):
        _read(place)
    (tmp_path / "wal").rename(place.data / ".journal" / "journal.sqlite-wal")
    await journal.close()


def test_the_journal_is_copied_again_if_its_wal_was_reset_meanwhile(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    database = tmp_path / "journal.sqlite"
    log = tmp_path / "journal.sqlite-wal"
    folder = tmp_path / "copy"
    folder.mkdir()
    database.write_bytes(b"old")
    log.write_bytes(b"1" * 32 + b"what the file does not have yet")
    copy = shutil.copy2
    copied = list[str]()

    def checkpointed(source: Path, target: Path) -> None:
        copy(source, target)
        copied.append(source.name)
        if len(copied) == 1:
            database.write_bytes(b"old and new")
            log.write_bytes(b"2" * 32)

    monkeypatch.setattr(shutil, "copy2", checkpointed)
    journals._copy(database, folder)
    assert (folder / database.name).read_bytes() == b"old and new"


@pytest.mark.parametrize(
    ("voters", "proposed", "unrestored", "certain"),
    [
        ("125", "", "", True),
        ("156", "", "", False),
        ("125", "156", "", False),
        ("125", "", "2", False),
    ],
)
def test_the_report_is_certain_only_if_every_majority_includes_an_inspected_node(
    voters, proposed, unrestored, certain
):
    held = replace(OLD, voters=VoterSet.of(f"node-{n}" for n in voters))
    held.next_voters = (
        held.voters.successor((f"node-{n}" for n in proposed), 1) if proposed else None
    )
    known = [
        source("node-1", "disk", held),
        *(
            Source(f"node-{n}", "answers", unrestored={"alice/one"} if n == unrestored else set())
            for n in "234"
        ),
    ]
    assert (
        _certain(
            "alice/one", [*known, Source("node-5", "nothing"), Source("node-6", "nothing")], known
        )
        == certain
    )

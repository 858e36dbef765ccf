"""``gitquorum audit`` on a history signed by three nodes, including after one journal was tampered
with."""

import asyncio
import csv
import io
import json
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.__main__ import main
from node.cli.command.audit.writers import Csv, Json, Text
from node.cli.diagnose.audit.audit import patiently, records_of
from node.cli.diagnose.audit.cluster import list_blobs
from node.cli.diagnose.audit.history import AuditedHistory
from node.cli.diagnose.audit.proof import Proofs
from node.cli.diagnose.journals import reading
from node.common.period import Period
from node.protocol.model.ids import ZERO_OID
from node.records.access.log import blobs_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.write.command import Command
from node.storage.journal.journal import SqliteJournal
from tests.support.audit import Capture, Recorded, keep, lines, run
from tests.support.in_process.git_node import git, git_node
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.values.access import user
from tests.support.values.old_history import compress, small_blocks

OPERATOR = Credential(operator=A)


@simulated
async def live(recorded: Recorded) -> None:
    async with InProcessCluster(access="tokens") as cluster:
        service = cluster[A].service
        await service.edits.edit(OPERATOR, {"carol": user("carol")})
        await service.edits.edit(OPERATOR, {"bob": {"kind": "user"}})
        await service.names.create(NAME, by=OPERATOR, head=None, key=None)
        await service.edits.edit(
            OPERATOR, {NAME.key: {"grants": {"carol": "write", "bob": "read"}}}
        )
        command = Command(MAIN, ZERO_OID, oid(1))
        await push_to(cluster[B].service, NAME, [command], by=Credential.of("carol-write"))
        await asyncio.sleep(1)
        for name in (ACCESS_REPOSITORY, NAME):
            recorded.entries += await cluster[A].journal.history(name.key, 0, 100)
        wanted = set().union(
            *(blobs_of(entry.change) | list_blobs(entry.change) for entry in recorded.entries)
        )
        recorded.blobs = await cluster[A].store.reader.read_blobs(str(ACCESS_REPOSITORY), wanted)
        recorded.config = cluster.config(A)


@pytest.fixture(scope="module")
def recorded() -> Recorded:
    made = Recorded()
    live(made)
    return made


@pytest.fixture
def disk(recorded: Recorded, tmp_path: Path) -> Path:
    asyncio.run(keep(recorded.entries, tmp_path))
    return tmp_path


def edit(disk: Path, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(disk / ".journal" / "journal.sqlite")) as db, db:
        assert db.execute(statement, values).rowcount == 1


def test_every_change_is_shown_with_its_author_and_origin(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    assert run(recorded, disk, Json()) == 0
    said = json.loads(capsys.readouterr().out)
    assert [
        (each["who"], each["node"], each["what"], each["change"]) for each in said["changes"]
    ] == [
        ("gitquorum", A, "repository", "created"),
        ("gitquorum", A, "cluster lists/enabled", '["node-1","node-2","node-3"]'),
        ("gitquorum", A, "cluster replicas", "all"),
        *(
            ("gitquorum", A, f"node {each.id}", f"active, {each.url}, {each.public_keys[0]}")
            for each in recorded.config.members
        ),
        ("gitquorum", A, "cluster trash-days", "7"),
        (
            "operator/node-1",
            A,
            "carol",
            "added a user; token all: all; token read: read; token write: write",
        ),
        ("operator/node-1", A, "bob", "added a user"),
        ("operator/node-1", A, NAME.key, "first settings; grant bob: read; grant carol: write"),
        ("operator/node-1", A, "repository", "created"),
        ("carol/write", B, MAIN, f"none → {oid(1)}"),
    ]
    (granted,) = (each for each in said["changes"] if each["what"] == NAME.key)
    assert granted["after"] == {"grants": {"bob": "read", "carol": "write"}}
    assert said["accounts"] == [
        {"account": "bob", "kind": "user", "state": "", "rights": [f"read on {NAME.key}"]},
        {"account": "carol", "kind": "user", "state": "", "rights": [f"write on {NAME.key}"]},
    ]
    assert [(each["token"], each["may"], each["ends"]) for each in said["tokens"]] == [
        (f"carol/{may}", may, None) for may in ("all", "read", "write")
    ]
    assert said["disk"] == {"node": A, "encrypted": True}
    assert "sha256" not in json.dumps(said)


def test_only_entries_that_match_the_filters_are_shown(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    def whats(**wanted: Any) -> list[str]:
        return [each["what"] for each in lines(recorded, disk, capsys, **wanted)]

    assert whats(account="carol") == ["carol", NAME.key, MAIN]
    assert whats(account="bob") == ["bob", NAME.key]
    assert whats(repository=NAME.key) == [NAME.key, "repository", MAIN]
    pushed_ms = recorded.entries[-1].change.requests[0].at_ms
    assert whats(period=Period(since_ms=pushed_ms)) == [MAIN]
    assert MAIN not in whats(period=Period(until_ms=pushed_ms))


PUSH = "repository = 'alice/project' AND version = 2"


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        (
            (
                "UPDATE history SET change = replace(change, 'carol/write', "
                f"'eve/laptop') WHERE {PUSH}"
            ),
            "it was edited",
        ),
        (
            f"UPDATE history SET certificate = replace(certificate, ':1,', ':2,') WHERE {PUSH}",
            "signature of node-",
        ),
        (f"UPDATE history SET certificate = NULL WHERE {PUSH}", "no certificate"),
        (f"UPDATE history SET change = 'x' WHERE {PUSH}", "cannot be read"),
        (f"UPDATE history SET version = 3 WHERE {PUSH}", "the wrong repository or version"),
        (f"DELETE FROM history WHERE {PUSH}", "1 of its 2"),
    ],
)
def test_the_audit_detects_an_edited_journal(
    recorded: Recorded, disk: Path, capsys: Capture, statement: str, words: str
) -> None:
    edit(disk, statement)
    found = lines(recorded, disk, capsys, account="bob")
    problems = [each["problem"] for each in found if each["problem"]]
    assert words in problems[0]
    assert all(each["who"] == "" for each in found if each["problem"])
    run(recorded, disk, Text())
    assert "NOT PROVEN" in capsys.readouterr().out


def test_the_audit_output_is_unchanged_after_history_is_compressed(
    recorded: Recorded, disk: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def age() -> None:
        journal = SqliteJournal.open(disk, node=A, cluster="test")
        await journal.mark_synced(ACCESS_REPOSITORY.key, 100)
        await journal.flush()
        assert await compress(journal, ACCESS_REPOSITORY.key) == [(1, 2), (3, 4), (5, 6)]
        await journal.close()

    before = lines(recorded, disk, capsys)
    small_blocks(monkeypatch, 2)
    asyncio.run(age())
    assert lines(recorded, disk, capsys) == before
    edit(disk, "UPDATE history_blocks SET sum = 0 WHERE first_version = 1")
    assert any("2 of its 7" in each["problem"] for each in lines(recorded, disk, capsys))


def test_the_audit_order_does_not_depend_on_the_download_order(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    before = lines(recorded, disk, capsys)
    (added,) = (each for each in before if each["what"] == "bob")
    edit(
        disk,
        "UPDATE history SET sequence = -1 WHERE repository = ? AND version = ?",
        ACCESS_REPOSITORY.key,
        added["version"],
    )
    assert lines(recorded, disk, capsys) == before


@pytest.mark.long
def test_a_gap_in_history_is_detected_despite_a_duplicate_change(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    # Copies the table without its constraints.
    with closing(sqlite3.connect(disk / ".journal" / "journal.sqlite")) as db:
        db.executescript(
            "CREATE TABLE new AS SELECT * FROM history; DROP TABLE history; "
            "ALTER TABLE new RENAME TO history"
        )
    edit(disk, f"DELETE FROM history WHERE {PUSH}")
    edit(disk, "INSERT INTO history SELECT * FROM history WHERE repository = 'alice/project'")
    assert any(
        "1 of its 2" in each["problem"] for each in lines(recorded, disk, capsys, account="bob")
    )


def test_a_change_without_a_certificate_is_verified_through_its_successor(
    recorded: Recorded, disk: Path
) -> None:
    first = "repository = 'alice/project' AND version = 1"
    edit(disk, f"UPDATE history SET certificate = NULL WHERE {first}")
    assert run(recorded, disk, Text()) == 0
    edit(
        disk,
        "UPDATE history SET change = replace(change, 'operator/node-1', "
        f"'eve/laptop') WHERE {first}",
    )
    assert run(recorded, disk, Text()) == 1


def test_unexpected_voter_sets_must_be_trusted_explicitly(recorded: Recorded, disk: Path) -> None:
    """Otherwise the owner of one machine could forge changes that only their own node has
    signed."""
    fewer = recorded.config.model_copy(update={"members": recorded.config.members[:2]})
    with reading(disk) as journal:
        assert all(
            "--members" in each.flaw for each in Proofs(fewer).changes(AuditedHistory(journal))
        )
        more = Proofs(recorded.config, [["node-1"]])
        assert not any(each.flaw for each in more.changes(AuditedHistory(journal)))


def test_the_audit_supports_text_and_csv_output(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    run(recorded, disk, Csv())
    rows = list(csv.DictReader(io.StringIO(capsys.readouterr().out)))
    assert rows[-1]["who"] == "carol/write"
    assert rows[-1]["what"] == MAIN
    run(recorded, disk, Text())
    said = capsys.readouterr().out
    assert f"carol/write           node-2    alice/project         {MAIN} none → {oid(1)}" in said
    assert "write on alice/project" in said
    assert said.endswith("disk of node-1: encrypted\n")


def test_a_record_missing_on_this_node_is_reported(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    lists = set().union(*(list_blobs(entry.change) for entry in recorded.entries))
    without = replace(recorded, blobs={each: recorded.blobs[each] for each in lists})
    assert run(without, disk, Text()) == 6  # three changes, and the three present records
    assert "missing on this node" in capsys.readouterr().out


def test_a_list_missing_on_this_node_is_reported(
    recorded: Recorded, disk: Path, capsys: Capture
) -> None:
    lists = set().union(*(list_blobs(entry.change) for entry in recorded.entries))
    records = {each: blob for each, blob in recorded.blobs.items() if each not in lists}
    assert run(replace(recorded, blobs=records), disk, Text())
    said = capsys.readouterr().out
    for tag in ("cluster/nodes", f"list/{NAME.key}"):
        assert f"the record refs/tags/{tag} cannot be read on this node" in said


def test_the_command_reads_the_journal_from_the_given_node_folder(
    recorded: Recorded, disk: Path, tmp_path_factory: pytest.TempPathFactory, capsys: Capture
) -> None:
    folder = tmp_path_factory.mktemp("etc")
    members = "".join(
        (
            f'[[members]]\nid = "{each.id}"\nurl = "{each.url}"\n'
            f'public_keys = ["{each.public_keys[0]}"]\n'
        )
        for each in recorded.config.members
    )
    settings = (
        f'node_id = "node-1"\ncluster = "test"\ndata_dir = "{disk}"\nprivate_key = "key.pem"\n'
    )
    (folder / "node.toml").write_text(settings + members)
    bare = disk / "gitquorum" / "access.git"
    git("init", "--quiet", "--bare", str(bare))
    for blob in recorded.blobs.values():
        git("hash-object", "-w", "--stdin", cwd=bare, stdin=blob)
    before = sorted((path.name, path.stat().st_mtime_ns) for path in (disk / ".journal").iterdir())
    arguments = [
        "-C",
        str(folder),
        "audit",
        "--repo",
        "Alice/Project",
        "--since",
        "2000-01-01",
        "--json",
    ]
    assert main(arguments) == 0
    assert [each["what"] for each in json.loads(capsys.readouterr().out)["changes"]] == [
        NAME.key,
        "repository",
        MAIN,
    ]
    assert (
        sorted((path.name, path.stat().st_mtime_ns) for path in (disk / ".journal").iterdir())
        == before
    )
    edit(disk, f"DELETE FROM history WHERE {PUSH}")
    assert main(["-C", str(folder), "audit", "--csv"]) == 1
    assert "1 entries on node-1 failed verification" in capsys.readouterr().err
    assert main(["-C", str(folder), "audit", "--node", "2"]) == 1
    assert "node-2" in capsys.readouterr().err


async def test_old_access_records_can_be_read_from_the_packs_of_a_node(tmp_path: Path) -> None:
    async with git_node(tmp_path, access="tokens") as node:
        for patch in ({"bob": {"kind": "user"}}, {"bob": {"admin": True}}):
            await node.edits.edit(OPERATOR, patch)
        history = await node.cluster[A].journal.history(ACCESS_REPOSITORY.key, 0, 10)
        wanted = set().union(*(blobs_of(entry.change) for entry in history))
        with records_of(tmp_path / "nodes" / A) as read:
            # The node writes a pack only after it has acknowledged the change.
            found = await asyncio.to_thread(patiently(read), wanted)
        assert set(found.values()) == {b'{"kind":"user"}', b'{"kind":"user","admin":true}'}

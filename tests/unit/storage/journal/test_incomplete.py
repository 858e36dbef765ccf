"""The journal finds incomplete repositories without reading the refs of the others."""

import sqlite3
from contextlib import closing

import pytest

from node.protocol.levels import FINAL
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RepoId
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.storage.journal import reads
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from tests.support.values.journal import ME, commit, create, update

CURRENT, FORMER = INCOMPLETE_PREFIXES
REFS = {
    "acme/a": [f"{CURRENT}restore/1", f"{CURRENT}restore/2"],
    "acme/b": [f"refs/heads/{number}" for number in range(500)],
    "acme/c": [f"{FORMER}import/1"],
    "acme/d": ["refs/gitquorum/pieces/1"],
}


async def fill(journal):
    for name, refs in REFS.items():
        created = create(f"c-{name[-1]}", repository=RepoId(name))
        pushed = update(
            created, f"u-{name[-1]}", *(RefUpdate(ref, ZERO_OID, "1" * 40) for ref in refs)
        )
        for change in (created, pushed):
            await journal.write(commit(change), at_ms=1)


@pytest.mark.parametrize("is_upgraded", [False, True])
async def test_incomplete_repositories_are_listed_page_by_page(tmp_path, is_upgraded):
    journal = SqliteJournal.open(tmp_path, node=ME, cluster="test")
    try:
        await fill(journal)
        if is_upgraded:
            await journal.levels.raise_to(FINAL)
        assert await journal.incomplete("", 10) == ["acme/a", "acme/c"]
        assert await journal.incomplete("", 1) == ["acme/a"]
        assert await journal.incomplete("acme/a", 1) == ["acme/c"]
    finally:
        await journal.close()

    steps = []
    with closing(sqlite3.connect(tmp_path / FOLDER_NAME / FILE_NAME)) as db:
        reads.incomplete(db, "", 10)  # the first query also reads the schema
        db.set_progress_handler(lambda: steps.append(None), 1)
        reads.incomplete(db, "", 10)
    assert (len(steps) < len(REFS["acme/b"])) == is_upgraded

"""The journal finds the repositories with open pull requests, without reading the others."""

from node.protocol.levels import FINAL
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RepoId
from node.protocol.model.metadata_refs import INTENTS_REF
from node.service.pulls.store import COUNTER_REF, closed_ref, open_ref
from node.storage.journal import reads
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process import insides
from tests.support.values.journal import ME, commit, create, update

OID = Oid("1" * 40)


async def test_only_a_repository_with_an_open_request_is_read(tmp_path):
    journal = SqliteJournal.open(tmp_path, node=ME, cluster="test", linger_s=0.01)

    async def add(name, ref):
        created = create(f"c-{name}", repository=RepoId(f"acme/{name}"))
        pushed = update(created, f"p-{name}", RefUpdate(ref, ZERO_OID, OID))
        for change in (created, pushed):
            await journal.write(commit(change), at_ms=1)
        return pushed

    def steps(db):
        counted = []
        db.set_progress_handler(lambda: counted.append(1), 1)
        reads.with_open_pulls(db, 10)
        db.set_progress_handler(None, 1)
        return len(counted)

    try:
        await journal.levels.raise_to(FINAL)
        opened = await add("open", open_ref(15))
        await insides.within(journal, steps)
        alone = await insides.within(journal, steps)
        for number, ref in enumerate([COUNTER_REF, closed_ref(1), "refs/heads/main"] * 5):
            await add(f"other-{number}", ref)
        assert await insides.within(journal, steps) < alone + 15
        (row,) = await journal.with_open_pulls(10)
        assert (row.repository, row.position) == ("acme/open", opened.position)

        assert await journal.with_intents(10) == []
        waiting = await add("waiting", INTENTS_REF)
        assert [row.repository for row in await journal.with_intents(10)] == ["acme/waiting"]
        landed = update(waiting, "landed", RefUpdate(INTENTS_REF, OID, ZERO_OID))
        await journal.write(commit(landed), at_ms=1)

        closed = update(opened, "closed", RefUpdate(open_ref(15), OID, ZERO_OID))
        await journal.write(commit(closed), at_ms=1)
        assert await journal.with_open_pulls(10) == []
        (row,) = await journal.held_among(["acme/open", "acme/absent"])
        assert row.position == closed.position
    finally:
        await journal.close()

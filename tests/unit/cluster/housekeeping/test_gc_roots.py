"""Superseded statuses never keep a repository from being collected (K3)."""

import pytest

from node.cluster.housekeeping import gc_roots
from node.protocol.model.change import RefUpdate
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.protocol.model.register import Register
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.journal import ME, MEMBERS, REPO, commit, create, oid, update

MAIN = "refs/heads/main"
LOG = f"{STATUSES_PREFIX}00"


@pytest.mark.parametrize(("limit", "logs"), [(5, range(10, 16)), (4, [15])])
async def test_old_logs_of_statuses_are_roots_only_up_to_the_limit(monkeypatch, limit, logs):
    monkeypatch.setattr(gc_roots, "ROOTS_MAX", limit)
    journal = MemoryJournal(ME)
    await journal.write(commit(create()), at_ms=1)
    register = Register(REPO, MEMBERS).applied(create())
    for ref, old in [(MAIN, 1), *((LOG, old) for old in range(10, 16))]:
        change = update(register.position, f"t-{old}", RefUpdate(ref, oid(old), oid(old + 1)))
        await journal.write(commit(change), at_ms=1)
        register = register.applied(change)

    roots = await gc_roots.roots_of(journal, register, 1, register.position.version - 1)
    assert roots == set(map(oid, (1, 2, *logs)))

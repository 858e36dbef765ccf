"""Compares the ``members`` setting with the original voters of the journal's repositories.

Only node ids are compared, so addresses and keys may change. This works on old journals too, as
every release stored voters.
"""

import sqlite3

from node.common.ports.errors import JournalDamaged, MembersChanged
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.storage.journal.codec import read_voters
from node.storage.journal.tables.rows import read_record_row


def check_members(db: sqlite3.Connection, members: VoterSet) -> None:
    """Raises ``MembersChanged`` if there are repositories and none of them has these voters.

    One matching repository is enough. Earlier releases let operators edit ``members``, so the
    repositories may have different voters. After a handover the check passes, because the cluster's
    node list then replaces ``members``.
    """
    stored = None
    for (repository,) in db.execute("SELECT repository FROM registers WHERE version > 0"):
        stored = _voters(db, repository) or stored
        if stored == members or (stored is not None and stored.number):
            return
    if stored is not None:
        raise MembersChanged(members.nodes, stored.nodes, "this node's data")


def _voters(db: sqlite3.Connection, repository: RepoId) -> VoterSet | None:
    """Returns the repository's voters, or ``None`` for a damaged row, which the scrub repairs."""
    try:
        found, _ = read_record_row(db, repository)
    except JournalDamaged:
        return None
    if found is None:
        return None
    row, value_sum = found
    return read_voters(row.voters) if row.voters and row.value_sum == value_sum else None

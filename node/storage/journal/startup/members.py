"""Compares the ``members`` setting with the voters that the journal's repositories were created with.

Only node ids count, so addresses and keys may change. Every release has stored the voters, so the check needs no new record.
"""

import sqlite3

from node.ports.errors import JournalDamaged, MembersChanged
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.storage.journal.codec import read_voters
from node.storage.journal.tables.rows import read_record_row


def check_members(db: sqlite3.Connection, members: VoterSet) -> None:
    """Raises ``MembersChanged`` if there are repositories and none of them has these voters.

    One match is enough: earlier releases accepted an edited list, and a journal with repositories of both lists must open.
    A handover shows that the list of nodes has taken the place of ``members``.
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

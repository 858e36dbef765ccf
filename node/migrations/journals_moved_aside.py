"""Finds intact journals that were moved aside by release bc91165 on machines with SQLite older than
3.37."""

import sqlite3
from pathlib import Path

from node.cli.deploy.local.home import Cluster
from node.cli.diagnose.journals import copied, reading
from node.common.ports.errors import StorageError
from node.protocol.recovery.epochs import MemberState
from node.service.checks.check import Check
from node.storage.journal import inspection
from node.storage.journal.errors import check_pages
from node.storage.journal.schema import FOLDER_NAME
from node.storage.journal.startup.recovery import moved_aside
from node.storage.journal.tables.epochs import read_member_record

WAY_BACK = "see: gitquorum manual run/upgrading#a-sound-journal-was-moved-aside"
_UNREADABLE = (OSError, StorageError, sqlite3.Error, ValueError, TypeError)


def journals_moved_aside(cluster: Cluster) -> list[Check]:
    return [check for node in cluster.nodes for check in sound_journals(node.data)]


def sound_journals(data: Path) -> list[Check]:
    folders = moved_aside(data / FOLDER_NAME)
    if not folders or _has_rejoined(data):
        return []
    return [
        Check(
            "journal",
            "problem",
            f"{folder} has a sound journal (repositories: {count}) that can be put back",
            WAY_BACK,
        )
        for folder in folders
        if (count := _repositories(data, folder))
    ]


def _has_rejoined(data: Path) -> bool:
    """Whether the node has rejoined.
    If so, it has recovered its data from its peers and no longer needs the old journal."""
    try:
        with reading(data) as journal:
            return journal.read(inspection.has_rejoined)
    except _UNREADABLE:
        return False


def _repositories(data: Path, folder: Path) -> int:
    """Returns the number of repositories in a member's journal, or 0 if the journal is damaged."""
    try:
        with copied(data, folder) as db:
            if (
                check_pages(db, "quick_check")
                or read_member_record(db).state is not MemberState.MEMBER
            ):
                return 0
            return inspection.count_repositories(db)
    except _UNREADABLE:
        return 0

"""Saves a cluster's repositories and accounts in a folder, and restores them.

    make_backup       returns a ``BackupOutcome``
    restoring         yields a ``Report``
    verify_backups    returns ``Verified``
    prune_backups     returns ``Pruned``

They block, print nothing, and raise ``CommandError`` and ``NodeSilent``. Progress goes to the
caller's ``Reporter``. Setup, mirrors and recoveries also use ``Folder``, ``Source`` and ``Run``.
"""

from node.backup.backup import Run, make_backup
from node.backup.folder import Damaged, Folder, file_of, reading, writing
from node.backup.keys import saved_keys
from node.backup.objects import objects_of
from node.backup.outcome import BackupOutcome
from node.backup.prune import Pruned, notices, prune_backups
from node.backup.report import Report
from node.backup.restore import restoring
from node.backup.source import Source
from node.backup.verify import Damage, ListedBackup, Verified, verify_backups

__all__ = [
    "BackupOutcome",
    "Damage",
    "Damaged",
    "Folder",
    "ListedBackup",
    "Pruned",
    "Report",
    "Run",
    "Source",
    "Verified",
    "file_of",
    "make_backup",
    "notices",
    "objects_of",
    "prune_backups",
    "reading",
    "restoring",
    "saved_keys",
    "verify_backups",
    "writing",
]

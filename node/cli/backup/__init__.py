"""Saves a cluster's repositories and accounts in a folder or a bucket, and restores them.

    make_backup       returns a ``BackupOutcome``
    restoring         yields a ``Report``
    verify_backups    returns ``Verified``
    prune_backups     returns ``Pruned``

They block, print nothing, and raise ``CommandError`` and ``NodeSilent``. Progress goes to the
caller's ``Reporter``. Setup, mirrors and recoveries also use ``BackupSet``, ``Source`` and
``BackupRun``.

``save``, ``restore`` and ``prune`` each hold one of these jobs, and ``verify.py`` the fourth. They
share ``folder``, which knows what a backup folder contains, and ``stores``, which moves its bytes.
"""

from node.cli.backup.destination import DEFAULT_REGION, Destination, is_url
from node.cli.backup.folder.backup_set import OWN_NAMES, BackupSet, Damaged, Summary, file_of
from node.cli.backup.folder.choice import number_at
from node.cli.backup.folder.keys import saved_keys
from node.cli.backup.folder.objects import objects_of
from node.cli.backup.folder.opening import is_encrypted, reading, writing
from node.cli.backup.probe import probe_destination
from node.cli.backup.prune.plan_change import deleted_by
from node.cli.backup.prune.prune import prune_backups
from node.cli.backup.prune.retention import Keep
from node.cli.backup.restore.restore import restoring
from node.cli.backup.save.backup import check_destination, make_backup
from node.cli.backup.save.feeds import confirmed_fingerprints
from node.cli.backup.save.outcome import BackupOutcome
from node.cli.backup.save.run import BackupRun
from node.cli.backup.secrets import destination_with, secrets_of
from node.cli.backup.source import Source
from node.cli.backup.stores.encryption import new_secret, secret_in
from node.cli.backup.verify import DamagedFile, ListedBackup, gaps_of, verify_backups
from node.storage.s3.credential_source import CredentialSource

__all__ = [
    "DEFAULT_REGION",
    "OWN_NAMES",
    "BackupOutcome",
    "BackupRun",
    "BackupSet",
    "CredentialSource",
    "Damaged",
    "DamagedFile",
    "Destination",
    "Keep",
    "ListedBackup",
    "Source",
    "Summary",
    "check_destination",
    "confirmed_fingerprints",
    "deleted_by",
    "destination_with",
    "file_of",
    "gaps_of",
    "is_encrypted",
    "is_url",
    "make_backup",
    "new_secret",
    "number_at",
    "objects_of",
    "probe_destination",
    "prune_backups",
    "reading",
    "restoring",
    "saved_keys",
    "secret_in",
    "secrets_of",
    "verify_backups",
    "writing",
]

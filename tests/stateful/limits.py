"""Makes the product's limits so small that a few requests reach eviction, compaction and
refusals."""

from contextlib import ExitStack, contextmanager
from unittest.mock import patch

HOOK_ORIGIN = "https://ci.example.org"
"""The simulation delivers events in memory."""
MIRROR_ORIGIN = "https://other.example.org"
"""``other_host.py`` answers in memory."""
ISSUER = {"name": "corp", "url": "http://127.0.0.1:1", "audience": "gitquorum"}
"""The issuer is never contacted: the nodes get its keys from ``rights/issuer.py``."""
SETTINGS = {
    "issuers": (ISSUER,),
    "client_requests_per_s": 0,
    "hook_targets": (HOOK_ORIGIN,),
    "mirror_targets": (MIRROR_ORIGIN,),
    "join_packs": 48,
    "outage_wait_s": 4,  # simulated clients give up after 10 s
}

STATUS_BYTES = 16 * 1024
"""The size of statuses that a repository keeps. The manual promises 100 MB."""
RELEASE_BYTES = 128 * 1024
"""The size of all release notes of a repository."""

_CONSTANTS = {
    "node.service.metadata.retention.REPOSITORY_BYTES_MAX": STATUS_BYTES,
    "node.service.metadata.retention.HISTORY_MAX": 4,
    "node.service.metadata.releases.TEXT_BYTES_MAX": RELEASE_BYTES,
    "node.service.metadata.chains.SLACK_BYTES": 0,
    "node.service.metadata.chains.DEPTH_MAX": 8,
    "node.service.archives.archiver.VERSIONS_MAX": 32,
    "node.service.archives.archiver.RECENT_VERSIONS": 8,
}

_BACKUP_CONSTANTS = {
    "node.cli.backup.folder.backup_set.INLINE_BYTES": 512,
    "node.cli.backup.folder.tables.PAGE_BYTES": 1024,
    "node.cli.backup.folder.tables.ROOT_BYTES": 256,
    "node.cli.backup.restore.rebuild.REPOSITORIES_MIN": 2,
    "node.cli.backup.save.run.RECHECKED": 0,  # the rotation would hide an omission
    "node.cli.backup.save.batches.BUNDLED_MIN": 2,
    "node.cli.backup.save.feeds.INLINE_BYTES": 128,
    "node.cli.backup.save.tags.IN_SNAPSHOT_MAX": 3,
    "node.service.repositories.feeds.PAGE": 8,
}


def small_limits():
    return _patched(_CONSTANTS | _BACKUP_CONSTANTS)


def small_backups():
    """A few repositories then need bundles, and tables of several levels."""
    return _patched(_BACKUP_CONSTANTS | {"node.service.repositories.feeds.PAGE": 1000})


@contextmanager
def _patched(constants):
    with ExitStack() as stack:
        for name, value in constants.items():
            stack.enter_context(patch(name, value))
        yield

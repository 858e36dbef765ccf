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


@contextmanager
def small_limits():
    with ExitStack() as stack:
        for name, value in _CONSTANTS.items():
            stack.enter_context(patch(name, value))
        yield

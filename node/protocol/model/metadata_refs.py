"""The hidden refs that store a repository's commit statuses, releases and pull requests. To the
protocol they are ordinary refs.

    refs/home/metadata/statuses/9f      the statuses of the commits whose IDs begin with 9f
    refs/home/metadata/releases         all releases
    refs/home/metadata/pulls/…          pull requests (``service/pulls/store.py``)
    refs/home/metadata/former/1         the history before a restore (``catalog/former_history.py``)
    refs/home/metadata/level-4          an empty commit that old repositories have, and that nothing
                                        reads

Clients cannot write below ``refs/home/``, and these refs are never advertised.
"""

from collections.abc import Sequence

from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import RefName
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.refs import RefTable

METADATA_PREFIX = f"{HIDDEN_PREFIX}metadata/"
STATUSES_PREFIX = f"{METADATA_PREFIX}statuses/"
RELEASES_REF = RefName(f"{METADATA_PREFIX}releases")
PULLS_PREFIX = f"{METADATA_PREFIX}pulls/"
OPEN_PULLS_PREFIX = f"{PULLS_PREFIX}open/"
"""A repository has refs with this prefix only while it has an open request."""
INTENTS_REF = RefName(f"{OPEN_PULLS_PREFIX}intents")
"""A repository has this ref only while a pull request waits for an automatic merge."""
CANDIDATE_MARKERS_PREFIX = f"{OPEN_PULLS_PREFIX}candidates/"
"""Empty commits that tell the queue's candidates from older branches (``candidate_refs.py``)."""
FORMER_PREFIX = f"{METADATA_PREFIX}former/"
RESTORE_OPTION = b"restore-metadata"
"""The push option that lets ``gitquorum restore`` create metadata refs.
Only a cluster admin may use the option."""


def is_metadata(ref: str) -> bool:
    return ref.startswith(METADATA_PREFIX)


def count_without_metadata(refs: RefTable) -> int:
    return len(refs) - int(refs.folders.get(RefName(METADATA_PREFIX.removesuffix("/")), 0))


def shown_updates(updates: Sequence[RefUpdate]) -> tuple[RefUpdate, ...]:
    """Filters out updates of metadata refs, whose object IDs would let a reader fetch draft
    releases. The branches that a write of metadata only compares are left out too."""
    shown = tuple(update for update in updates if not is_metadata(update.ref))
    if len(shown) == len(updates):
        return shown
    return tuple(update for update in shown if update.old != update.new)


def shown_count(request: Request) -> int:
    """Counts the updates that are not metadata.
    Those come last in a request, and only a release's tag or a merge's branches precede them."""
    if request.updates and is_metadata(request.updates[-1].ref):
        return len(shown_updates(request.updates))
    return len(request.updates)


def metadata_written(request: Request) -> str:
    """Briefly describes a request that writes only metadata. Returns "" for any other request."""
    if not request.updates:
        return ""
    ref = request.updates[0].ref
    if not is_metadata(ref):
        return ""
    if ref.startswith(PULLS_PREFIX):
        return "pull requests changed"
    if ref.startswith(FORMER_PREFIX):
        return "former history restored"
    return "releases changed" if ref == RELEASES_REF else "commit statuses added"

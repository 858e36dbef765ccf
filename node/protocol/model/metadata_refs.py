"""The hidden refs that store a repository's commit statuses and releases. To the protocol they are ordinary refs.

    refs/home/metadata/statuses/9f      the statuses of the commits whose IDs begin with 9f
    refs/home/metadata/releases         all releases

No version of gitquorum has ever let clients write below ``refs/home/``, and these refs are never advertised. They require
cluster level 3, because a node at level 2 would lose them in a restore or a recovery.
"""

from collections.abc import Iterable

from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import RefName
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.refs import RefTable

METADATA_LEVEL = 3
METADATA_PREFIX = f"{HIDDEN_PREFIX}metadata/"
STATUSES_PREFIX, RELEASES_REF = f"{METADATA_PREFIX}statuses/", RefName(f"{METADATA_PREFIX}releases")
RESTORE_OPTION = b"restore-metadata"
"""The push option that lets ``gitquorum restore`` create metadata refs. Only a cluster admin may use the option."""


def is_metadata(ref: str) -> bool:
    return ref.startswith(METADATA_PREFIX)


def count_without_metadata(refs: RefTable) -> int:
    return len(refs) - int(refs.folders.get(RefName(METADATA_PREFIX.removesuffix("/")), 0))


def shown_updates(updates: Iterable[RefUpdate]) -> tuple[RefUpdate, ...]:
    """Filters out updates of metadata refs. The object IDs in those updates would let a reader fetch draft releases."""
    return tuple(update for update in updates if not is_metadata(update.ref))


def metadata_written(request: Request) -> str:
    """Returns a short description of the request's metadata update, or "" if the request writes no metadata."""
    if not (request.updates and is_metadata(ref := request.updates[0].ref)):
        return ""
    return "releases changed" if ref == RELEASES_REF else "commit statuses added"

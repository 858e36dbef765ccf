"""The order of results, and the cursor that continues it.

Results are sorted by family, path and blob, so the identical files of forks are neighbors on every
node. A family's first repository may be hidden from the client, and an alphabetical order would
reveal its name. So families are sorted by a keyed hash.
"""

import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode

import msgspec

from node.cluster.replica.parts import ClusterView
from node.common.search.query import InvalidQuery
from node.protocol.model.ids import RepoId
from node.protocol.search_queries import FileKey

START = FileKey("", b"", "")
FAMILY_BYTES = 12


def family_of(cluster: ClusterView, repository: RepoId) -> str:
    """The key is the random value whose hash is the cluster's ID. All nodes have the same."""
    key = min(cluster.peers.identity.founders, default="")
    first = cluster.catalog.placement_id(repository)
    return hmac.digest(key.encode(), first.encode(), "sha256")[:FAMILY_BYTES].hex()


def end_of(family: str) -> FileKey:
    """Sorts after the family's files, and before those of the next family."""
    return FileKey(f"{family}\x01", b"", "")


def cursor_at(key: FileKey) -> str:
    return urlsafe_b64encode(msgspec.msgpack.encode(key)).decode().rstrip("=")


def key_at(cursor: str) -> FileKey:
    """Raises ``InvalidQuery``."""
    if not cursor:
        return START
    try:
        return msgspec.msgpack.decode(urlsafe_b64decode(cursor + "=="), type=FileKey)
    except ValueError, msgspec.DecodeError:
        raise InvalidQuery("The cursor is not valid. Search again without it.") from None

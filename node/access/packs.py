"""Builds a git pack of records, as a client would push it."""

from collections.abc import Collection, Mapping
from io import BytesIO

from dulwich.object_format import DEFAULT_OBJECT_FORMAT
from dulwich.objects import Blob
from dulwich.pack import write_pack_objects

from node.protocol.model.ids import Oid


def packed(contents: Collection[bytes]) -> tuple[bytes, Mapping[bytes, Oid]]:
    """Returns the pack, and the object id of each blob."""
    blobs = {content: Blob.from_string(content) for content in contents}
    pack = BytesIO()
    write_pack_objects(pack, list(blobs.values()), DEFAULT_OBJECT_FORMAT, deltify=False)
    return pack.getvalue(), {content: Oid(blob.id.decode()) for content, blob in blobs.items()}

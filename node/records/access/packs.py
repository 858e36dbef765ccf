"""Builds a git pack of records, as a client would push it."""

from collections.abc import Collection, Mapping
from io import BytesIO

from dulwich.object_format import get_object_format
from dulwich.objects import Blob
from dulwich.pack import write_pack_objects

from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat


def packed(
    contents: Collection[bytes], object_format: ObjectFormat = ObjectFormat.SHA1
) -> tuple[bytes, Mapping[bytes, Oid]]:
    """Returns the pack, and the object id of each blob."""
    blobs = {content: Blob.from_string(content) for content in contents}
    pack = BytesIO()
    write_pack_objects(
        pack, list(blobs.values()), get_object_format(object_format.value), deltify=False
    )
    return pack.getvalue(), {content: object_format.oid_of(b"blob", content) for content in blobs}

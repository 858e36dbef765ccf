"""Packs objects that the node has built itself. They need no validation, so git is not run."""

import hashlib
from collections.abc import Mapping
from io import BytesIO

from dulwich.object_format import get_object_format
from dulwich.pack import UnpackedObject, write_pack_data, write_pack_index_v2

from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.object_format import ObjectFormat

_TYPES = {b"commit": 1, b"tree": 2, b"blob": 3, b"tag": 4}


def pack_of(
    objects: Mapping[bytes, tuple[bytes, bytes]], object_format: ObjectFormat
) -> tuple[PackRef, InlinePack]:
    """``objects`` has the type and the content for each binary ID.
    The index is the one that ``git index-pack`` would write."""
    records = (
        UnpackedObject(_TYPES[kind], sha=name, decomp_chunks=[data])
        for name, (kind, data) in objects.items()
    )
    pack_file = BytesIO()
    index_file = BytesIO()
    entries, checksum = write_pack_data(
        pack_file, records, get_object_format(object_format.value), num_records=len(objects)
    )
    write_pack_index_v2(
        index_file, sorted((name, *entry) for name, entry in entries.items()), checksum
    )
    pack = pack_file.getvalue()
    index = index_file.getvalue()
    pack_sha256, index_sha256 = (Digest(hashlib.sha256(each).hexdigest()) for each in (pack, index))
    ref = PackRef(f"pack-{checksum.hex()}", pack_sha256, len(pack), index_sha256, len(index))
    return ref, InlinePack(pack_sha256, pack, index)

"""The work of reading a pack on the event loop is bounded (G3)."""

import pytest

from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import MalformedPack
from node.storage.git.receive.small_pack import SmallPack
from tests.support.values.git import blob, pack_of, ref_delta, varint

SOURCE = blob(b"0123456789")


def repeated(count):
    """Returns a delta that copies one byte ``count`` times."""
    return ref_delta(SOURCE, varint(10) + varint(count) + b"\x90\x01" * count)


def test_objects_and_deltas_are_read():
    objects = SmallPack(pack_of(SOURCE, extra=[repeated(3)]), ObjectFormat.SHA1).objects
    assert {name: each.content for name, each in objects.items()} == {
        SOURCE.raw: SOURCE.content,
        blob(b"000").raw: b"000",
    }


def test_a_decompression_bomb_is_not_inflated():
    source = blob(b"a" * 65_536)
    bomb = ref_delta(source, varint(65_536) + varint(65_536 * 20_000) + b"\x80" * 20_000)
    for pack in (pack_of(blob(bytes(10**6))), pack_of(source, extra=[bomb])):
        with pytest.raises(MalformedPack, match="too large"):
            SmallPack(pack, ObjectFormat.SHA1)


def test_delta_instructions_are_bounded_for_the_whole_pack():
    deltas = [repeated(count) for count in (449, 450, 451)]
    assert len(SmallPack(pack_of(SOURCE, extra=deltas[:2]), ObjectFormat.SHA1).objects) == 3
    with pytest.raises(MalformedPack, match="bad delta"):
        SmallPack(pack_of(SOURCE, extra=deltas), ObjectFormat.SHA1)

"""Which packs travel inside a message, and how long that message may need (C16)."""

import msgspec
import pytest

from node.protocol.messages import TINY_PACK_BYTES_MAX, InlinePack
from node.protocol.model.change import RefUpdate, Request
from node.protocol.transit import SLOWEST_BYTES_PER_S, carried, transit_s


def inline(size_bytes):
    return InlinePack("0" * 64, bytes(size_bytes - 32), bytes(32))


def request(count):
    updates = tuple(RefUpdate(f"refs/heads/b{n}", "a" * 40, "b" * 40) for n in range(count))
    return Request("t1", "alice", "node-1", 0, updates)


def test_only_tiny_packs_are_carried():
    tiny = inline(TINY_PACK_BYTES_MAX)
    assert carried([inline(TINY_PACK_BYTES_MAX + 1), tiny]) == (tiny,)


def test_the_carried_packs_have_a_total_limit():
    assert len(carried([inline(TINY_PACK_BYTES_MAX)] * 5)) == 4


def test_a_repeat_carries_only_a_few_kilobytes():
    small = inline(5000)
    assert carried([inline(9000), small, small], repeat=True) == (small,)


@pytest.mark.parametrize("work", [None, request(1), request(100)])
def test_a_small_message_has_no_transit_time(work):
    assert transit_s(work, 4) == 0.0


def test_the_transit_time_follows_the_encoded_size():
    large = request(1000)
    expected_s = 2 * len(msgspec.json.encode(large)) / SLOWEST_BYTES_PER_S
    assert transit_s(large, 2) == pytest.approx(expected_s, rel=0.1)

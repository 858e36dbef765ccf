"""Tests which packs are chosen for a repack."""

from dataclasses import replace
from random import Random

from node.protocol.model.change import PACKS_PER_REQUEST_MAX, REPLACED_MAX, PackRef
from node.protocol.model.ids import Digest
from node.protocol.repack import CROWDED_PACKS, Thresholds, chosen, size_of

MIB = 1024**2
USUAL = Thresholds(packs=128, small_bytes=4 * MIB, quiet_packs=20, bytes_max=2048 * MIB)


def packs(*sizes: int, first: int = 0) -> list[PackRef]:
    sha256 = Digest("0" * 64)
    return [
        PackRef(f"pack-{number:040x}", sha256, size - 32, sha256, 32)
        for number, size in enumerate(sizes, first)
    ]


def sizes(*each: int, quiet: bool = False, thresholds: Thresholds = USUAL) -> list[int]:
    return [size_of(pack) for pack in chosen(packs(*each), thresholds, quiet=quiet)]


def test_small_packs_are_repacked_at_the_count_or_size_threshold() -> None:
    assert sizes(*[2000] * 127) == []
    assert sizes(*[2000] * 128) == [2000] * 128
    assert sizes(*[60_000] * 69) == []
    assert sizes(*[60_000] * 70) == [60_000] * 70


def test_an_idle_repository_is_repacked_if_it_has_more_than_twenty_packs() -> None:
    assert sizes(*[2000] * 20, quiet=True) == []
    assert sizes(*[2000] * 21, quiet=True) == [2000] * 21


def test_a_repack_skips_a_pack_twice_the_size_of_all_smaller_packs_combined() -> None:
    assert sizes(*[2000] * 128, 511_999, 100 * MIB)[-1] == 511_999
    assert sizes(*[2000] * 128, 512_000, 100 * MIB)[-1] == 2000


def test_a_repack_skips_a_pack_with_far_more_objects_than_the_others() -> None:
    pushes = [replace(pack, index_size_bytes=1072 + 28 * 10) for pack in packs(*[60_000] * 128)]
    (history,) = packs(12 * MIB, first=128)
    assert (
        len(
            chosen(
                [*pushes, replace(history, index_size_bytes=1072 + 28 * 5120)], USUAL, quiet=False
            )
        )
        == 128
    )
    assert (
        len(
            chosen(
                [*pushes, replace(history, index_size_bytes=1072 + 28 * 5119)], USUAL, quiet=False
            )
        )
        == 129
    )


def test_a_repack_is_bounded_in_number_and_size() -> None:
    assert len(sizes(*[2000] * 5000)) == REPLACED_MAX
    assert sizes(*[900 * MIB] * 30, quiet=True) == [900 * MIB] * 2
    assert sizes(*[1500 * MIB] * 200, 2000, 2000) == [], (
        "packs that cannot be joined do not make each push a join"
    )


def test_repacking_stays_efficient_over_ten_thousand_pushes() -> None:
    chance = Random(1)
    pushed = 0
    written = 0
    held: list[PackRef] = []
    for number in range(10_000):
        size = chance.choice((2000, 2000, 2000, 5000, 300_000))
        held = [*held, *packs(size, first=2 * number)]
        pushed = pushed + size
        if len(held) >= 32:
            some = chosen(held, replace(USUAL, packs=32), quiet=False)
            if some:
                joined = sum(map(size_of, some))
                held = [*set(held) - set(some), *packs(joined, first=2 * number + 1)]
                written = written + joined
    assert len(held) - len(chosen(held, USUAL, quiet=True)) <= 20
    assert written < 8 * pushed


def test_even_large_packs_are_repacked_when_there_are_too_many() -> None:
    assert sizes(*[100 * MIB] * (CROWDED_PACKS - 1)) == []
    assert sizes(*[100 * MIB] * CROWDED_PACKS) == [100 * MIB] * 20
    assert sizes(100 * MIB, 900 * MIB, *[1500 * MIB] * CROWDED_PACKS) == [100 * MIB, 900 * MIB]
    assert min(REPLACED_MAX, PACKS_PER_REQUEST_MAX) > CROWDED_PACKS

"""Tests that valid pkt-lines are parsed regardless of chunk boundaries, and that invalid input is
refused cheaply."""

import contextlib
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.git.pkt import PACKET_BYTES_MAX, BadPktLine, PktParser, Special, TooManyBytes, packets, pkt

LINES = st.lists(st.one_of(st.binary(max_size=300), st.sampled_from(list(Special))), max_size=20)


def framed(lines: list[bytes | Special]) -> bytes:
    return b"".join(
        b"%04x" % line.value if isinstance(line, Special) else pkt(line) for line in lines
    )


def stripped(lines: list[bytes | Special]) -> list[bytes | Special]:
    return [
        line[:-1] if isinstance(line, bytes) and line.endswith(b"\n") else line for line in lines
    ]


def parsed(pieces: list[bytes], bytes_max: int = 1 << 30) -> tuple[list[bytes | Special], bytes]:
    parser = PktParser(bytes_max)
    found = []
    for piece in pieces:
        parser.feed(piece)
        while (packet := parser.next_packet()) is not None:
            found.append(packet)
    return found, parser.rest()


@given(LINES, st.lists(st.integers(0, 4000), max_size=6), st.binary(max_size=3))
def test_lines_are_parsed_regardless_of_chunk_boundaries(
    lines: list[bytes | Special], cuts: list[int], rest: bytes
) -> None:
    whole = framed(lines) + rest
    marks = sorted({0, len(whole), *(cut for cut in cuts if cut < len(whole))})
    pieces = [whole[a:b] for a, b in itertools.pairwise(marks)]
    assert parsed(pieces) == (stripped(lines), rest)
    if not rest:
        assert list(packets(whole)) == stripped(lines)


@given(st.binary(max_size=200))
def test_garbage_input_raises_only_the_expected_parse_error(garbage: bytes) -> None:
    for read in (lambda: parsed([garbage]), lambda: list(packets(garbage))):
        with contextlib.suppress(BadPktLine):
            read()


@given(st.binary(max_size=2000))
def test_incremental_parsing_gives_the_same_result_as_parsing_the_whole_body(data: bytes) -> None:
    try:
        found, rest = parsed([data])
    except BadPktLine:
        with pytest.raises(BadPktLine):
            list(packets(data))
        return
    if rest:
        with pytest.raises(BadPktLine):
            list(packets(data))
    else:
        assert list(packets(data)) == found


@pytest.mark.parametrize(
    "digits",
    [
        b"0003",
        b"fff1",
        b"ffff",
        b"00 5",
        b"+005",
        b"0x05",
        b"-001",
        b"  0a",
        b"zzzz",
        b"\xff\xff\xff\xff",
    ],
)
def test_a_bad_length_is_refused_before_the_payload_arrives(digits: bytes) -> None:
    parser = PktParser(1 << 30)
    parser.feed(digits)
    with pytest.raises(BadPktLine):
        parser.next_packet()
    with pytest.raises(BadPktLine):
        list(packets(digits))


def test_a_line_of_the_maximum_length_is_accepted() -> None:
    line = b"x" * (PACKET_BYTES_MAX - 4)
    assert parsed([pkt(line)]) == ([line], b"")


def test_a_packet_above_the_limit_is_refused_before_its_payload_arrives() -> None:
    parser = PktParser(100)
    parser.feed(pkt(b"x" * 50) + b"0060")
    assert parser.next_packet() == b"x" * 50
    with pytest.raises(TooManyBytes):
        parser.next_packet()


def test_flush_packets_count_toward_the_limit() -> None:
    with pytest.raises(TooManyBytes):
        parsed([b"0000" * 100], bytes_max=100)


def test_an_empty_line_is_valid() -> None:
    assert parsed([b"0004"]) == ([b""], b"")


def test_bytes_after_the_flush_packet_remain_available() -> None:
    parser = PktParser(1000)
    parser.feed(pkt(b"a") + b"0000PACKxxxx")
    assert [parser.next_packet(), parser.next_packet()] == [b"a", Special.FLUSH]
    assert parser.rest() == b"PACKxxxx"

"""A client's address is read from the PROXY protocol and from ``X-Forwarded-For``, but only as far
as proxies are trusted."""

import asyncio
import socket
from ipaddress import ip_address

import pytest
from pydantic import ValidationError

from api.server.proxy_protocol import BYTES_MAX, V2, BadHeader, Header, parse, read_client
from api.server.trusted_proxies import TrustedProxies
from tests.support.fakes.service import make_config


def version_2(command, family, source="", extensions=b""):
    addresses = 2 * ip_address(source).packed + b"\0\1\0\2" if source else b""
    return (
        V2
        + bytes([command, family])
        + len(addresses + extensions).to_bytes(2)
        + addresses
        + extensions
    )


HEADERS = {
    b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2\r\n": "192.0.2.7",
    b"PROXY TCP6 2001:DB8:0::7 ::1 1 2\r\n": "2001:db8::7",
    b"PROXY TCP6 ::ffff:192.0.2.7 ::1 1 2\r\n": "192.0.2.7",
    b"PROXY UNKNOWN\r\n": None,
    version_2(0x21, 0x11, "192.0.2.7"): "192.0.2.7",
    version_2(0x21, 0x21, "2001:db8::7", b"\x04\0\2\r\n"): "2001:db8::7",
    version_2(0x20, 0x11, "192.0.2.7"): None,
    version_2(0x20, 0): None,
}


@pytest.mark.parametrize(("header", "client"), HEADERS.items())
async def test_a_header_may_arrive_in_pieces_and_the_bytes_after_it_stay_unread(header, client):
    assert {parse(header[:size]) for size in range(len(header))} == {None}
    assert parse(header + b"\r\nGET") == Header(len(header), client)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        reading = asyncio.create_task(read_client(ours, 60))
        for piece in (header[:3], header[3:-1], header[-1:] + b"SSH-2.0"):
            theirs.send(piece)
            for _ in range(5):
                await asyncio.sleep(0)
        assert await reading == client
        assert ours.recv(100) == b"SSH-2.0"


@pytest.mark.parametrize(
    "start", [b"POST / HTTP/1.1", b"PU", b"G", b"\x16\x03", b"SSH-2.0", b"\r\nGET"]
)
def test_no_other_protocol_is_taken_for_a_header(start):
    assert parse(start) == Header(0)


@pytest.mark.parametrize(
    "header",
    [
        b"PROXY " + b"1" * 101,
        b"PROXY TCP4 example.org 10.0.0.1 1 2\r\n",
        b"PROXY TCP4 192.0.2.7\r\n",
        version_2(0x31, 0x11, "192.0.2.7"),
        version_2(0x21, 0x21, "192.0.2.7"),
        version_2(0x21, 0x11, "192.0.2.7", bytes(BYTES_MAX))[:16],
    ],
)
def test_an_invalid_or_oversized_header_is_refused(header):
    with pytest.raises(BadHeader):
        parse(header)


@pytest.mark.parametrize(
    ("values", "client"),
    [
        ([], "10.0.0.1"),
        (["192.0.2.7"], "192.0.2.7"),
        (["198.51.100.1, 192.0.2.7"], "192.0.2.7"),
        (["198.51.100.1", "192.0.2.7,10.0.0.2", "fd00::2"], "192.0.2.7"),
        (["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
        (["192.0.2.7:4711"], "192.0.2.7"),
        (["[2001:db8::7]:4711"], "2001:db8::7"),
        (["2001:db8::7%any text"], "2001:db8::7"),
        (["::ffff:192.0.2.7"], "192.0.2.7"),
        (["192.0.2.7, unknown, 10.0.0.2"], "10.0.0.2"),
        (["192.0.2.7" + ", 10.0.0.2" * 100], "10.0.0.2"),
    ],
)
def test_the_client_is_the_last_address_that_a_trusted_proxy_has_named(values, client):
    headers = [(b"x-forwarded-for", value.encode()) for value in values]
    assert TrustedProxies(["10.0.0.0/24", "fd00::/64"]).client_behind("10.0.0.1", headers) == client


@pytest.mark.parametrize(
    "entry", ["proxy.example.org", "10.0.0.5/8", "0.0.0.0/0", "::/0", "::ffff:10.0.0.1", ""]
)
def test_the_setting_takes_only_addresses_and_networks_that_can_match_a_proxy(tmp_path, entry):
    with pytest.raises(ValidationError, match="trusted_proxies"):
        make_config(tmp_path, trusted_proxies=[entry])

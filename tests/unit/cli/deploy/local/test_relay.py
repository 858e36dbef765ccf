"""The proxy that simulates the link between regions. Only lower bounds on times are asserted."""

import asyncio
import os
import time
from contextlib import closing, suppress

import pytest

from node.cli.deploy.local import relay
from node.cli.deploy.local.relay import Direction, Relay

SILENCE_S = 0.2


class Line:
    """An echo server, and a relay that forwards connections to it."""

    def __init__(self):
        self.there = Direction()
        self.back = Direction()
        self.heard = bytearray()
        self.hears = asyncio.Event()
        self.writers = []

    async def open(self):
        self.server = await asyncio.start_server(self._echo, "127.0.0.1", 0)
        target = self.server.sockets[0].getsockname()
        self.relay = Relay(lambda: target, self.there, self.back)
        self.port = await self.relay.listen()

    async def connect(self):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(writer)
        return reader, writer

    async def established(self):
        reader, writer = await self.connect()
        writer.write(b"?")
        await reader.readexactly(1)
        self.heard.clear()
        self.hears.clear()
        return reader, writer

    async def _echo(self, reader, writer):
        self.writers.append(writer)
        with closing(writer), suppress(OSError):
            while data := await reader.read(65536):
                self.heard += data
                self.hears.set()
                writer.write(data)


@pytest.fixture
async def line():
    made = Line()
    await made.open()
    yield made
    await made.relay.close()
    made.server.close()
    for writer in made.writers:
        writer.transport.abort()
    await asyncio.sleep(0.01)


async def stays_silent(waiting):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(waiting, SILENCE_S)


async def test_the_first_echo_on_a_new_connection_takes_two_round_trips(line):
    line.there.delay_s = line.back.delay_s = 0.05
    sent = os.urandom(1_000_000)
    began = time.monotonic()
    reader, writer = await line.connect()
    writer.write(sent)
    assert await reader.readexactly(len(sent)) == sent
    assert time.monotonic() - began >= 0.2
    assert line.there.delivered_bytes == line.back.delivered_bytes == len(sent)


async def test_connections_share_the_bandwidth(line):
    line.there.bits_per_s = 8_000_000
    connections = [await line.connect() for _ in range(3)]
    began = time.monotonic()
    for _, writer in connections:
        writer.write(bytes(100_000))
    for reader, _ in connections:
        await reader.readexactly(100_000)
    assert time.monotonic() - began >= 0.3


async def test_data_is_delayed_until_a_cut_link_is_restored(line):
    reader, writer = await line.established()
    line.there.set_cut(True)
    writer.write(b"late")
    await stays_silent(reader.read(1))
    assert not line.heard
    line.there.set_cut(False)
    assert await reader.readexactly(4) == b"late"


async def test_cutting_one_direction_leaves_the_other_direction_open(line):
    reader, writer = await line.established()
    line.back.set_cut(True)
    writer.write(b"heard")
    await line.hears.wait()
    await stays_silent(reader.read(1))


@pytest.mark.skipif(
    os.geteuid() != 0, reason="some kernels let only root attach the filter that drops packets"
)
async def test_a_connection_attempt_gets_no_answer_while_the_link_is_cut(line):
    line.back.set_cut(True)
    await stays_silent(line.connect())
    line.back.set_cut(False)
    await line.established()


async def test_a_sender_has_to_wait_when_the_window_is_full(line):
    _, writer = await line.established()
    line.there.delay_s = 60.0
    writer.write(bytes(16 * relay.WINDOW_BYTES))
    await stays_silent(writer.drain())
    assert writer.transport.get_write_buffer_size() > 4 * relay.WINDOW_BYTES


async def test_a_client_is_disconnected_if_the_target_is_not_listening(line):
    line.server.close()
    reader, _ = await line.connect()
    assert await reader.read() == b""

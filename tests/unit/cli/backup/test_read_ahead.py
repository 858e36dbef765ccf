"""A download goes on while its reader pauses, and the reader still gets every byte in order."""

import random
import threading
from io import BytesIO

import pytest

from node.cli.backup import read_ahead
from node.cli.client.rest import BLOCK_BYTES, NodeSilent

CONTENT = random.Random(1).randbytes(20 * BLOCK_BYTES + 1)


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(read_ahead, "PAUSE_S", 0.002)


def test_the_node_is_read_during_each_pause_of_the_reader():
    body = BytesIO(CONTENT)
    moved = threading.Condition()

    def from_node(size):
        with moved:
            moved.notify()
            return body.read(size)

    received = b""
    with read_ahead.reading_ahead(from_node, len(CONTENT)) as read:
        for ahead, taken in ((6, 2), (8, 12), (20, 20)):
            with moved:
                assert moved.wait_for(lambda ahead=ahead: body.tell() >= ahead * BLOCK_BYTES, 30)
            while len(received) <= taken * BLOCK_BYTES:
                received += read(100_000)
        assert read(1) == b""
    assert received == CONTENT


def test_a_failure_during_a_pause_reaches_the_reader():
    failed = threading.Event()

    def from_node(size):
        if failed.is_set():
            return b""
        failed.set()
        raise NodeSilent("reset", sent=True)

    with read_ahead.reading_ahead(from_node, len(CONTENT)) as read:
        assert failed.wait(30)
        with pytest.raises(NodeSilent):
            read(1)

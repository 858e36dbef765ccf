"""A test that is marked ``loopback_only`` has no other network, and neither have its fixtures."""

import socket

import psutil
import pytest

pytestmark = [pytest.mark.long, pytest.mark.loopback_only]


@pytest.fixture
def active_interfaces():
    return [name for name, state in psutil.net_if_stats().items() if state.isup]


async def test_a_marked_test_has_a_loopback_that_works_and_no_other_interface(active_interfaces):
    assert active_interfaces == ["lo"]
    assert psutil.Process().ppid() == 1
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        assert client.getpeername() == server.getsockname()

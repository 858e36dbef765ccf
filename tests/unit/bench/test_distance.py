"""The proxy that adds latency for the distance benchmark."""

import socket
import time
from contextlib import closing

from tests.support.cluster.distance import Distance


def test_bytes_arrive_late_in_order_and_their_delays_do_not_add_up() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, closing(Distance()) as distance:
        distance.round_trip_s = 1.0
        sent = bytes(range(256)) * 8192  # 32 pieces at least
        began = time.monotonic()
        with socket.create_connection(("127.0.0.1", distance.to(server.getsockname()[1]))) as near:
            near.sendall(sent)
        with server.accept()[0] as far, far.makefile("rb") as arriving:
            assert arriving.read() == sent
        assert 0.5 <= time.monotonic() - began < 8

"""A scripted ``getaddrinfo``. It asks no real resolver."""

import socket
import threading

from node.common.net.address_cache import is_address


class Dns:
    def __init__(self, monkeypatch):
        self.addresses = {}
        self.asked = []
        """The name and the thread of each lookup."""
        self.answering = threading.Event()
        """Lookups hang while this is clear."""
        self.answering.set()
        self._numeric = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    def _look_up(self, host, port, *more, **named):
        if not is_address(host):
            self.asked.append((host, threading.current_thread()))
            assert self.answering.wait(60)
            if host not in self.addresses:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            host = self.addresses[host]
        return self._numeric(host, port, *more, **named | {"flags": socket.AI_NUMERICHOST})

"""The four kinds of transfer. Each raises ``Failed`` if the client sees a failure, and
``AssertionError`` if it completes with wrong content."""

import io
import os
from collections.abc import Iterator
from hashlib import sha1, sha256

from dulwich.object_format import SHA1
from dulwich.objects import Blob, Commit, Tree
from dulwich.pack import write_pack_objects
from dulwich.protocol import pkt_line

from tests.longruns.transfers.client import PIECE_BYTES, Client, Failed, Route
from tests.support.values.fetches import fetch_request

SIZE_BYTES = 12 * 1024**2
"""This exceeds the kernel's buffers and a node's steps."""


class File:
    """A new large file."""

    def __init__(self, size_bytes: int = SIZE_BYTES) -> None:
        self._content = os.urandom(size_bytes)
        self.sha256 = sha256(self._content).hexdigest()
        self._path = f"info/lfs/objects/{self.sha256}"

    def send(self, client: Client) -> None:
        headers = {"Content-Length": len(self._content)}
        list(client.request("PUT", self._path, headers, _pieces(self._content)))

    def receive(self, client: Client) -> None:
        is_exact = b"".join(client.request("GET", self._path, {})) == self._content
        assert is_exact, "a completed download has the wrong content"

    def is_stored(self, route: Route) -> bool:
        try:
            self.receive(Client(route))
        except Failed as failure:
            if failure.status == 404:
                return False
            raise
        return True


class Branch:
    """A new branch with one commit of one file."""

    def __init__(self) -> None:
        blob = Blob.from_string(os.urandom(SIZE_BYTES))
        tree = Tree()
        tree.add(b"file", 0o100644, blob.id)
        who = b"Test <test@example.org> 1700000000 +0000"
        commit = Commit.from_string(
            b"tree %s\nauthor %s\ncommitter %s\n\nAdd a file\n" % (tree.id, who, who)
        )
        pack = io.BytesIO()
        write_pack_objects(
            pack.write, [commit, tree, blob], object_format=SHA1, compression_level=0
        )
        self._oid = commit.id.decode()
        self._ref = f"refs/heads/topic-{self._oid[:12]}"
        command = f"{'0' * 40} {self._oid} {self._ref}\0report-status"
        self._push = pkt_line(command.encode()) + b"0000" + pack.getvalue()

    def send(self, client: Client) -> None:
        report = _post(client, "git-receive-pack", self._push)
        if f"ok {self._ref}\n".encode() not in report:
            raise Failed(repr(report))

    def receive(self, client: Client) -> None:
        packets = _post(client, "git-upload-pack", fetch_request(f"want {self._oid}"))
        for packet in packets:
            if packet.startswith((b"\3", b"ERR ")):
                raise Failed(repr(packet))
        pack = b"".join(packet[1:] for packet in packets if packet.startswith(b"\1"))
        assert len(pack) > SIZE_BYTES, "a completed clone is too short"
        assert sha1(pack[:-20]).digest() == pack[-20:], "a completed clone has the wrong checksum"

    def is_stored(self, route: Route) -> bool:
        refs = b"".join(Client(route).request("GET", "info/refs?service=git-upload-pack", {}))
        if f"{self._oid} {self._ref}".encode() not in refs:
            return False
        self.receive(Client(route))
        return True


def _post(client: Client, service: str, body: bytes) -> list[bytes]:
    """Returns the packets of the response."""
    headers = {
        "Content-Length": len(body),
        "Content-Type": f"application/x-{service}-request",
        "Git-Protocol": "version=2",
    }
    response = io.BytesIO(b"".join(client.request("POST", service, headers, _pieces(body))))
    packets = []
    while length := response.read(4):
        packets.append(response.read(max(0, int(length, 16) - 4)))
    return packets


def _pieces(content: bytes) -> Iterator[bytes]:
    return (content[at : at + PIECE_BYTES] for at in range(0, len(content), PIECE_BYTES))

"""Low-level helpers for raw pushes, response headers and peer envelopes. Stock git and the REST
client hide these details.

A raw push can contain arbitrary commands and pack bytes, so it can imitate an old, broken or
hostile client. Like git, this module splits the response into the report-status and the ``remote:``
lines. Tests that send the bytes themselves can use ``push_body`` and ``report_of``.
"""

import gzip
import http.client
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from api.git.pkt import FLUSH_PKT, pkt
from node.common.ports.objects import EMPTY_PACK
from node.protocol.model.object_format import ObjectFormat

ZERO = "0" * 40
CAPABILITIES = "report-status side-band-64k object-format=sha1 agent=by-hand/1"
PUSH_TYPE = "application/x-git-receive-pack-request"
TIMEOUT_S = 30.0


@dataclass(frozen=True)
class Reply:
    """An HTTP response with its headers. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    data: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.data)


@dataclass(frozen=True)
class Report:
    """The response to a push: the ``unpack`` line, each ref's status (``ok`` or a reason), and
    messages for the user."""

    unpack: str
    refs: Mapping[str, str]
    remote: str


def call(
    base_url: str,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
) -> Reply:
    """Sends one request, without normalizing its path."""
    parts = urlsplit(base_url)
    connection = http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=timeout_s)
    try:
        connection.request(method, path, body, dict(headers or {}))
        answer = connection.getresponse()
        return Reply(
            answer.status,
            {name.lower(): value for name, value in answer.getheaders()},
            answer.read(),
        )
    finally:
        connection.close()


def call_json(base_url: str, method: str, path: str, body: object, **headers: str) -> Reply:
    given = {
        "Content-Type": "application/json",
        **{name.replace("_", "-"): value for name, value in headers.items()},
    }
    return call(base_url, method, path, json.dumps(body).encode(), given)


def push(
    base_url: str,
    name: str,
    commands: Iterable[tuple[str, str, str]],
    pack: bytes = EMPTY_PACK,
    *,
    capabilities: str = CAPABILITIES,
    compressed: bool = False,
) -> Report:
    """Sends a raw push and returns its report. Fails if the response is not a push report."""
    body = push_body(commands, pack, capabilities)
    headers = {"Content-Type": PUSH_TYPE, "Accept": "application/x-git-receive-pack-result"}
    if compressed:
        body = gzip.compress(body)
        headers["Content-Encoding"] = "gzip"
    answer = call(base_url, "POST", f"/{name}.git/git-receive-pack", body, headers)
    assert answer.status == 200, answer
    return report_of(answer.data)


def push_body(
    commands: Iterable[tuple[str, str, str]],
    pack: bytes = EMPTY_PACK,
    capabilities: str = CAPABILITIES,
) -> bytes:
    """Builds the body of a push request. Each command is a tuple (old, new, ref). ``ZERO`` and the
    capabilities are adapted to the object format of the first command."""
    commands = list(commands)
    object_format = ObjectFormat.of(max(commands[0][:2], key=len))
    capabilities = capabilities.replace(
        "object-format=sha1", f"object-format={object_format.value}"
    )
    lines = [
        f"{object_format.spelled(old)} {object_format.spelled(new)} {ref}"
        for old, new, ref in commands
    ]
    lines[0] += f"\0 {capabilities}"
    return b"".join(pkt(line.encode()) for line in lines) + FLUSH_PKT + pack


def push_request(name: str, body: bytes, announced: int | None = None) -> bytes:
    """Returns the raw HTTP request of a push. ``announced`` overrides its Content-Length."""
    length = len(body) if announced is None else announced
    head = (
        f"POST /{name}.git/git-receive-pack HTTP/1.1\r\nHost: localhost\r\nContent-Type: "
        f"{PUSH_TYPE}"
    )
    return f"{head}\r\nContent-Length: {length}\r\n\r\n".encode() + body


def packets(data: bytes) -> list[bytes]:
    """Parses pkt-lines up to the first flush packet or the end."""
    found = []
    while data:
        size = int(data[:4], 16)
        if not size:
            break
        assert 4 <= size <= len(data), data[:80]
        found.append(data[4:size])
        data = data[size:]
    return found


def bands_of(data: bytes) -> dict[int, bytes]:
    """Returns the content of each side band.
    Band 1 carries the report, band 2 user messages, and band 3 a fatal error."""
    bands: dict[int, bytes] = {1: b"", 2: b"", 3: b""}
    for packet in packets(data):
        bands[packet[0]] += packet[1:]
    return bands


def report_of(data: bytes) -> Report:
    bands = bands_of(data)
    assert not bands[3], bands[3]
    unpack, *lines = (line.decode().rstrip("\n") for line in packets(bands[1]))
    refs = {}
    for line in lines:
        word, ref, *reason = line.split(" ", 2)
        refs[ref] = word if word == "ok" else " ".join(reason)
    return Report(unpack.removeprefix("unpack "), refs, bands[2].decode("utf-8", "replace"))

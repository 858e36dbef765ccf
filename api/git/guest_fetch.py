"""Restricts a guest's fetch to the published objects (``node/service/read/published.py``).

git sends whatever a request wants. It also sends the ancestors of a commit that the client calls
shallow, if the request deepens from there.
"""

import asyncio
import re
from collections.abc import Collection
from functools import partial

from api.git.fetch_request import BadFetchRequest, Objects, read_request
from api.git.pkt import framed, packets, pkt
from node.common.ports.errors import FetchRefused
from node.protocol.model.object_format import OID_PATTERN
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.read.published import PublishedObjects

THREAD_ABOVE_BYTES = 64 * 1024

_NAMING = re.compile(rf"(want|have|shallow) ({OID_PATTERN})(?: |\Z)".encode())
_FROM_WANTS = re.compile(rb"deepen [0-9]{1,9}|deepen-since .*|deepen-not .*")
"""Matches the ways to deepen that start at the wanted commits. A depth of 2147483647 does not."""


class _Named:
    """The objects that a request names. Raises ``BadFetchRequest``."""

    def __init__(self, body: bytes, oid_digits: int) -> None:
        self.wants = set[str]()
        self.held = set[str]()
        """The client's haves and shallow commits, if the request deepens from the latter."""
        deepens_from_shallows = False
        for line in packets(body):
            if not isinstance(line, bytes):
                continue
            # In protocol v0, this is a capability on the first line.
            is_relative = b"deepen-relative" in line
            is_unbounded = line.startswith(b"deepen ") and not _FROM_WANTS.fullmatch(line)
            deepens_from_shallows |= is_relative or is_unbounded
            if not line.startswith((b"want ", b"have ", b"shallow ")):
                continue
            found = _NAMING.match(line)
            if not found or len(found[2]) != oid_digits:
                raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
            oids = self.wants if found[1] == b"want" else self.held
            oids.add(found[2].decode())
        if not deepens_from_shallows or b"shallow " not in body:
            self.held.clear()


async def restricted(
    published: PublishedObjects,
    register: Register,
    by: Credential,
    body: bytes,
    asked: Objects,
    version: int,
) -> tuple[bytes, Objects]:
    """Returns the request that git may answer, as it is sent and as it is parsed.
    Raises ``FetchRefused`` with git's own answer for an object that it does not have."""
    read = partial(_Named, body, register.object_format.oid_digits)
    named = await asyncio.to_thread(read) if len(body) > THREAD_ABOVE_BYTES else read()
    withheld = await published.withheld(register, by, named.wants | named.held)
    refused = withheld & named.wants
    if refused:
        reason = f"upload-pack: not our ref {min(refused)}"
        raise FetchRefused(reason, pkt(f"ERR {reason}".encode()))
    return await asyncio.to_thread(_without, body, version, withheld) if withheld else (body, asked)


def _without(body: bytes, version: int, oids: Collection[str]) -> tuple[bytes, Objects]:
    """Leaves out the lines that name these objects, as git ignores those that it does not have."""
    kept = []
    for line in packets(body):
        found = _NAMING.match(line) if isinstance(line, bytes) else None
        if not (found and found[2].decode() in oids):
            kept.append(framed(line))
    body = b"".join(kept)
    asked = read_request(body, version)
    assert isinstance(asked, Objects), "the wants are all kept"
    return body, asked

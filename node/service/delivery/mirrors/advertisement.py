"""Parses the refs that another host advertises to a pusher (gitprotocol-http, gitprotocol-pack)."""

import re
from dataclasses import dataclass
from io import BytesIO
from typing import Self

from dulwich.errors import GitProtocolError
from dulwich.protocol import Protocol

from node.protocol.model.ids import Oid
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat

_SERVICE = "# service=git-receive-pack"
_REF = re.compile(f"({OID_PATTERN}) (refs/.+)")


@dataclass(frozen=True, slots=True)
class Advertisement:
    refs: dict[str, Oid]
    object_formats: set[str]
    """An empty repository may accept several."""
    is_gitquorum: bool

    @classmethod
    def parse(cls, body: bytes) -> Self:
        """Raises ``ValueError``, also if the list is cut short."""
        packets = Protocol(BytesIO(body).read, lambda _: None)
        try:
            header = _lines(packets)
            lines = _lines(packets)
        except GitProtocolError as error:
            raise ValueError("the advertisement is malformed") from error
        if header != [_SERVICE]:
            raise ValueError("the advertisement is not for a push")

        refs = {}
        formats = set()
        is_gitquorum = False
        for line in lines:
            text, _, capabilities = line.partition("\0")
            for capability in capabilities.split():
                if capability.startswith("object-format="):
                    formats.add(capability.removeprefix("object-format="))
                elif capability.startswith("agent=gitquorum/"):
                    is_gitquorum = True
            if found := _REF.fullmatch(text):
                refs[found[2]] = Oid(found[1])
        return cls(refs, formats or {ObjectFormat.SHA1.value}, is_gitquorum)


def _lines(packets: Protocol) -> list[str]:
    """Reads up to the next flush packet."""
    return [
        packet.removesuffix(b"\n").decode(errors="surrogateescape")
        for packet in packets.read_pkt_seq()
    ]

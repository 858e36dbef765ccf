"""Signed payloads with an expiry time, for cookies and tickets.
Any node can verify a payload, so no node stores it."""

from base64 import urlsafe_b64encode
from binascii import URLSAFE_BASE64_ALPHABET, a2b_base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from node.protocol.model.ids import NodeId
from node.protocol.model.names import check_node_id

LENGTH_MAX = 4096

Sign = Callable[[bytes], bytes]
Verify = Callable[[NodeId, bytes, bytes], bool]


class Payload(NamedTuple):
    """The content of a payload whose signature is valid."""

    words: list[str]
    ends_ms: int
    """The first moment at which the payload is invalid."""


@dataclass(frozen=True, slots=True)
class Form:
    """One kind of signed payload.
    The signature covers ``name``, so one kind is never accepted as another."""

    name: str
    words: int

    def seal(
        self, words: Sequence[str], cluster: str, node: NodeId, ends_s: int, sign: Sign
    ) -> str:
        """Signs ``words`` with the node's key, and encodes the result.
        The words must not contain spaces."""
        said = " ".join((node, str(ends_s), *words)).encode()
        signed = b"%b %b" % (said, sign(self._statement(cluster, said)))
        return urlsafe_b64encode(signed, padded=False).decode()

    def open(self, text: str, cluster: str, now_ms: int, verify: Verify) -> Payload | None:
        """Returns the payload, or ``None`` if the text is forged or had expired by ``now_ms``."""
        try:
            decoded = a2b_base64(text[:LENGTH_MAX], alphabet=URLSAFE_BASE64_ALPHABET, padded=False)
            *fields, signature = decoded.split(b" ", 2 + self.words)
            node, ends_s, *words = (field.decode("ascii") for field in fields)
            ends_ms = 1000 * (int(ends_s) + 1)
            if len(words) != self.words or now_ms >= ends_ms:
                return None
            signer = check_node_id(node)
            statement = self._statement(cluster, b" ".join(fields))
            genuine = verify(signer, statement, signature)
            return Payload(words, ends_ms) if genuine else None
        except ValueError:
            return None

    def _statement(self, cluster: str, said: bytes) -> bytes:
        return b"gitquorum-%b-v1\n%b\n%b" % (self.name.encode(), cluster.encode(), said)

"""How a command on one node's machine reads and changes the shared keys of another node.

The connection is not trusted, because a removed machine has the CA's key and can pose as any node.
So the request carries no token. Instead, the command signs it with the local node's key, and
encrypts any secrets to the recipient's key. The recipient signs its answer, and encrypts it to a
key that the command generated for this one request.

Replaying a request reveals nothing readable, and a change applies only if the node still has the
expected keys.
"""

from collections.abc import Callable, Iterable

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.bindings import crypto_sign_BYTES

from node.common.crypto.keys import KeyRefused, decrypt, encrypt, read_public, verify_by
from node.common.crypto.shared_keys import Holding, Kind

PATH = "/-/keys"
_REQUEST = b"gitquorum-keys-request-v1\n"
_ANSWER = b"gitquorum-keys-answer-v1\n"

Sign = Callable[[bytes], bytes]


class KeyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Asks a node for its shared keys, optionally after applying a change to them."""

    sender: str
    recipient: str
    answer_key: str
    """The recipient encrypts its answer with this public key."""
    change: bytes = b""
    """An encrypted ``KeyChange``. It is empty if the request only reads the keys."""
    signature: bytes = b""

    @property
    def statement(self) -> bytes:
        return _REQUEST + msgspec.json.encode(
            (self.sender, self.recipient, self.answer_key, self.change)
        )

    def signed(self, sign: Sign) -> KeyRequest:
        return msgspec.structs.replace(self, signature=sign(self.statement))


class Address(msgspec.Struct, frozen=True):
    """A member's URL, and the public keys that identify it."""

    url: str
    public_keys: tuple[str, ...]


class KeyAnswer(msgspec.Struct, frozen=True):
    """A node's shared keys."""

    holdings: dict[Kind, Holding]
    public_key: str
    """The requester encrypts key changes with this public key."""
    key_file: tuple[int, int, int] | None
    """Identifies the node's private key file (see ``state_of``), so that a command can detect a
    copy of the node's folder."""
    members: dict[str, Address]
    """The cluster's members. A majority confirmed this list after the request arrived."""

    def seal(self, request: KeyRequest, sign: Sign) -> bytes:
        """Raises ``KeyRefused``."""
        box = encrypt(msgspec.json.encode(self), request.answer_key)
        return sign(_ANSWER + request.signature + box) + box

    @classmethod
    def open(
        cls,
        sealed: bytes,
        request: KeyRequest,
        public_keys: Iterable[str],
        private: Ed25519PrivateKey,
    ) -> KeyAnswer:
        """Decrypts the answer.
        Raises ``KeyRefused`` unless one of ``public_keys`` signed it for this request."""
        signature = sealed[:crypto_sign_BYTES]
        box = sealed[crypto_sign_BYTES:]
        if not verify_by(
            map(read_public, public_keys), _ANSWER + request.signature + box, signature
        ):
            raise KeyRefused(f"the answer is not signed by {request.recipient}")
        return msgspec.json.decode(decrypt(box, private), type=cls)

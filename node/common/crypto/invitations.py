"""Mutual authentication between a new machine and the inviting node, over an untrusted connection.

The invitation holds a one-time key and the inviter's public keys. The machine signs its new public
key with the one-time key. The inviter answers with the cluster's settings and shared keys,
encrypted to the new key (a libsodium sealed box) and signed. So an eavesdropper learns no secret, a
replay yields nothing readable, and the machine needs no CA.
"""

from base64 import b64encode, urlsafe_b64encode
from binascii import URLSAFE_BASE64_ALPHABET, a2b_base64
from collections.abc import Callable
from typing import Any

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.bindings import crypto_sign_BYTES
from nacl.signing import SigningKey

from node.common.crypto.keys import KeyRefused, decrypt, encrypt, read_public, verify_by

PREFIX = "gqi_"
SKEW_S_MAX = 60
"""The largest difference between the clocks of a new machine and of its inviter."""
_REQUEST = b"gitquorum-join-v1\n"
_WELCOME = b"gitquorum-welcome-v1\n"


class JoinRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The new machine's signed description of itself."""

    node_id: str
    public_key: str
    supported_level: int
    at_ms: int
    signature: bytes

    @property
    def statement(self) -> bytes:
        fields = (self.node_id, self.public_key, self.supported_level, self.at_ms)
        return _REQUEST + msgspec.json.encode(fields)

    def signed_by(self, public_key: str) -> bool:
        return verify_by([read_public(public_key)], self.statement, self.signature)


class Welcome(msgspec.Struct, frozen=True):
    """The settings and keys that the new machine needs to run a node."""

    settings: dict[str, Any]
    files: dict[str, bytes]
    other_ca: bool = False
    """Whether clients expect a certificate that the cluster's CA has not issued."""

    def seal(self, request: JoinRequest, sign: Callable[[bytes], bytes]) -> bytes:
        """Encrypts this message to the requester's key, and signs the result.
        Raises ``KeyRefused``."""
        box = encrypt(msgspec.json.encode(self), request.public_key)
        return sign(_WELCOME + request.signature + box) + box


class InvitationText(msgspec.Struct, frozen=True, array_like=True):
    """The invitation that ``node add`` prints.
    The invitation must stay secret until it is used or has expired."""

    node_id: str
    inviter_url: str
    inviter_keys: tuple[str, ...]
    seed: bytes = msgspec.field(default_factory=lambda: bytes(SigningKey.generate()))
    url: str = ""
    """The new node's URL. This and the later fields let ``setup`` check a machine first."""
    ssh_port: int | None = None
    expires_at_s: int = 0
    sources: tuple[str, ...] = ()
    """For the replacement of a lost node: the members that an operator has allowed it to rejoin
    from, even as a minority."""

    def __post_init__(self) -> None:
        SigningKey(self.seed)

    @classmethod
    def parse(cls, text: str) -> InvitationText:
        """Raises ``KeyRefused``."""
        try:
            encoded = text.strip().removeprefix(PREFIX)
            decoded = a2b_base64(encoded, alphabet=URLSAFE_BASE64_ALPHABET, padded=False)
            return msgspec.msgpack.decode(decoded, type=cls)
        except (ValueError, msgspec.DecodeError) as error:
            raise KeyRefused(
                f"invalid invitation: copy all of it, including the prefix {PREFIX}"
            ) from error

    def encode(self) -> str:
        return PREFIX + urlsafe_b64encode(msgspec.msgpack.encode(self)).decode().rstrip("=")

    @property
    def public_key(self) -> str:
        return b64encode(bytes(SigningKey(self.seed).verify_key)).decode()

    def request(self, public_key: str, supported_level: int, at_ms: int) -> JoinRequest:
        unsigned = JoinRequest(self.node_id, public_key, supported_level, at_ms, b"")
        signature = SigningKey(self.seed).sign(unsigned.statement).signature
        return msgspec.structs.replace(unsigned, signature=signature)

    def open(self, request: JoinRequest, answer: bytes, private: Ed25519PrivateKey) -> Welcome:
        """Decrypts the answer.
        Raises ``KeyRefused`` unless the inviter signed the answer for this request."""
        signature = answer[:crypto_sign_BYTES]
        box = answer[crypto_sign_BYTES:]
        statement = _WELCOME + request.signature + box
        if not verify_by(map(read_public, self.inviter_keys), statement, signature):
            raise KeyRefused(
                f"the answer from {self.inviter_url} is not signed by the node that "
                "made the invitation"
            )
        return msgspec.json.decode(decrypt(box, private), type=Welcome)

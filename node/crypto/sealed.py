"""Encrypts to a node's Ed25519 key with a libsodium sealed box. A box does not identify its sender, so callers also sign it."""

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.exceptions import CryptoError
from nacl.public import SealedBox
from nacl.signing import SigningKey

from node.crypto.keys import KeyRefused, read_public


def encrypt(content: bytes, public_key: str) -> bytes:
    """Raises ``KeyRefused``."""
    try:
        return SealedBox(read_public(public_key).to_curve25519_public_key()).encrypt(content)
    except CryptoError as error:
        raise KeyRefused("invalid Ed25519 public key") from error


def decrypt(box: bytes, private: Ed25519PrivateKey) -> bytes:
    """Raises ``KeyRefused``."""
    try:
        return SealedBox(SigningKey(private.private_bytes_raw()).to_curve25519_private_key()).decrypt(box)
    except CryptoError as error:
        raise KeyRefused("the message was encrypted for another key") from error

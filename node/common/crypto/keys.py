"""Handles Ed25519 keys: this node's own, and the keyring of all nodes' public keys (RFC 8032;
``ports.Signer``).

``cryptography`` reads and writes the files. libsodium (PyNaCl) signs and verifies, because it
verifies in half of OpenSSL's time. Every linearizable read needs two verifications, and every push
needs more.
"""

import errno
import os
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from nacl.bindings import crypto_sign, crypto_sign_BYTES, crypto_sign_seed_keypair
from nacl.exceptions import CryptoError
from nacl.public import SealedBox
from nacl.signing import SigningKey, VerifyKey

from node.common.text.files import InvalidFile, decode, read_limited
from node.common.text.shell import quoted
from node.protocol.model.ids import NodeId

HOOK_KEY_BYTES_MIN = 32


class KeyRefused(ValueError):
    """A key file or a public key cannot be used. The message names the key and the reason."""

    def __init__(self, message: str, fix: str = "") -> None:
        super().__init__(f"{message}; run: {fix}" if fix else message)
        self.fix = fix


class Keyring:
    """Signs with this node's private key, and verifies signatures with any node's public key."""

    def __init__(
        self,
        node: NodeId,
        private: Ed25519PrivateKey,
        public: Mapping[NodeId, Sequence[str]],
        retired: Mapping[NodeId, Sequence[str]] = frozendict(),
    ) -> None:
        self.node = node
        self.private = private
        seed = private.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())
        _, self._secret = crypto_sign_seed_keypair(seed)
        self.set_keys(public, retired)
        if public_text(private) not in public.get(node, ()):
            raise KeyRefused(
                f"the private key of {node} does not belong to its public_keys in the configuration"
            )

    def public_keys(self) -> dict[NodeId, list[str]]:
        return {
            peer: [b64encode(bytes(key)).decode() for key in keys]
            for peer, keys in self._public.items()
        }

    def set_keys(
        self, public: Mapping[NodeId, Sequence[str]], retired: Mapping[NodeId, Sequence[str]]
    ) -> None:
        """Replaces all public keys."""
        self._public = {peer: [read_public(key) for key in keys] for peer, keys in public.items()}
        self._retired = {peer: [read_public(key) for key in keys] for peer, keys in retired.items()}

    def sign(self, message: bytes) -> bytes:
        return crypto_sign(message, self._secret)[:crypto_sign_BYTES]

    def verify(self, node: NodeId, message: bytes, signature: bytes) -> bool:
        return verify_by(self._public.get(node, ()), message, signature)

    def verify_history(self, node: NodeId, message: bytes, signature: bytes) -> bool:
        if self.verify(node, message, signature):
            return True
        return verify_by(self._retired.get(node, ()), message, signature)


def verify_by(keys: Iterable[VerifyKey], message: bytes, signature: bytes) -> bool:
    """Whether one of these keys has signed the message."""
    for key in keys:
        try:
            key.verify(message, signature)
        except CryptoError, ValueError:  # ValueError: the signature has the wrong length
            continue
        return True
    return False


def write_private(path: Path) -> str:
    """Creates a private key at ``path`` with mode 0600, and returns its public key.
    Never overwrites an existing file."""
    key = Ed25519PrivateKey.generate()
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    if os.path.lexists(path):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))

    # If the process is killed, it must not leave an empty key file.
    draft = path.with_name(f"{path.name}.new")
    draft.unlink(missing_ok=True)
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(pem)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)
    return public_text(key)


def read_private(path: Path) -> Ed25519PrivateKey:
    """Load a key made by ``write_private``.

    Raises:
        KeyRefused: missing, not an Ed25519 key, or readable by others.
    """
    content = read_secret(
        path,
        "put this node's private key back, or make a new one "
        "(see: gitquorum manual run/keys#rotate-a-node-key)",
    )
    try:
        key = load_pem_private_key(decode(content, path, errors="replace").encode(), password=None)
    except TypeError as error:
        raise KeyRefused(f"{path} is encrypted; a node's key must not have a passphrase") from error
    except ValueError as error:
        raise KeyRefused(f"{path} is not a private key in PEM format") from error
    if not isinstance(key, Ed25519PrivateKey):
        raise KeyRefused(f"{path} is not an Ed25519 key")
    return key


def read_hook_key(path: Path) -> bytes:
    """Reads the key from which webhook secrets are derived. Raises ``KeyRefused``.

    The file is not decoded: a byte order mark is part of the key, and dropping it would invalidate
    the receivers' secrets. ``gitquorum doctor`` reports nodes whose keys differ for that reason.
    """
    advice = (
        "copy it from another node; if none has one, make it: (umask 077; "
        f"openssl rand -hex 32 > {quoted(path)})"
    )
    key = read_secret(path, advice).strip()
    if len(key) < HOOK_KEY_BYTES_MIN:
        raise KeyRefused(f"{path} is too short to be a valid key: {advice}")
    return key


def read_secret(path: Path, advice: str) -> bytes:
    """Reads a private file. ``advice`` tells the user what to do if it is missing.
    Raises ``KeyRefused``."""
    try:
        with path.open("rb") as file:
            mode = path.stat().st_mode
            content = read_limited(file, path)
    except InvalidFile as error:
        raise KeyRefused(str(error)) from error
    except FileNotFoundError as error:
        raise KeyRefused(f"{path} is missing: {advice}") from error
    except OSError as error:
        raise KeyRefused(f"{path} cannot be read: {error.strerror}") from error
    if mode & 0o077:
        raise KeyRefused(f"{path} can be read by other users", fix=f"chmod 600 {quoted(path)}")
    return content


def public_text(key: Ed25519PrivateKey) -> str:
    """Returns the public key in base64, as it appears in the configuration."""
    return b64encode(key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)).decode()


def read_public(text: str) -> VerifyKey:
    """Parses a public key. Raises ``KeyRefused`` for anything but 32 bytes in base64."""
    try:
        return VerifyKey(b64decode(text, validate=True))
    except (CryptoError, ValueError) as error:
        raise KeyRefused(f"{text!r} is not an Ed25519 public key in base64") from error


def encrypt(content: bytes, public_key: str) -> bytes:
    """Makes a libsodium sealed box, which does not identify its sender, so callers also sign it.
    Raises ``KeyRefused``."""
    try:
        return SealedBox(read_public(public_key).to_curve25519_public_key()).encrypt(content)
    except CryptoError as error:
        raise KeyRefused("invalid Ed25519 public key") from error


def decrypt(box: bytes, private: Ed25519PrivateKey) -> bytes:
    """Raises ``KeyRefused``."""
    try:
        key = SigningKey(private.private_bytes_raw()).to_curve25519_private_key()
        return SealedBox(key).decrypt(box)
    except CryptoError as error:
        raise KeyRefused("the message was encrypted for another key") from error

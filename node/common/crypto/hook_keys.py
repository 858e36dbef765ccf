"""The key from which webhook secrets are derived. During a rotation, the new key is stored in a
second file.

A caller-supplied secret cannot be derived, so it is encrypted with a *storage key* that is derived
from the webhook key. Every new webhook key ends with the storage keys of its predecessors. The
newest key therefore decrypts the secrets in all records and backups, and a rotation rewrites no
record. A retired key cannot decrypt the secrets that were stored later.
"""

import hmac
import re
import secrets
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import structlog
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from node.common.crypto.key_files import remove_file, replace_file, state_of
from node.common.crypto.keys import KeyRefused, read_hook_key

log = structlog.get_logger(__name__)


class HookKeys:
    """The keys of a running node."""

    def __init__(self, path: Path) -> None:
        """Raises ``KeyRefused``."""
        self._path = path
        self._seen = self._state()
        self._keys = read_hook_keys(path)

    def current(self) -> tuple[bytes, ...]:
        """Returns the keys, rereading the files if they have changed.
        If the files are invalid, returns the previous keys."""
        seen = self._state()
        if seen != self._seen:
            self._seen = seen
            try:
                self._keys = read_hook_keys(self._path)
            except KeyRefused as refused:
                log.warning("new webhook keys refused", reason=str(refused))
            else:
                log.info("new webhook keys in use", keys=" ".join(map(fingerprint, self._keys)))
        return self._keys

    def _state(self) -> object:
        return state_of(self._path), state_of(successor_of(self._path))


def new_hook_key(predecessors: Iterable[bytes] = ()) -> bytes:
    inherited = dict.fromkeys(each.hex() for key in predecessors for each in _storage_keys(key))
    return ".".join((secrets.token_hex(32), *inherited)).encode()


def encrypt_secret(secret: str, keys: Sequence[bytes]) -> str:
    """Encrypts with the first key, because some nodes may lack the second key during a rotation."""
    storage_key = _storage_keys(keys[0])[0]
    box = SecretBox(storage_key).encrypt(secret.encode())
    return b64encode(box).decode()


def decrypt_secret(box: str, keys: Sequence[bytes]) -> str | None:
    """Returns ``None`` if the secret was encrypted with an unrelated key, or is damaged."""
    for key in keys:
        for storage_key in _storage_keys(key):
            with suppress(CryptoError, ValueError):
                return SecretBox(storage_key).decrypt(b64decode(box)).decode()
    return None


def _storage_keys(key: bytes) -> list[bytes]:
    inherited = re.findall(r"\.([0-9a-f]{64})", key.decode("latin-1"))
    return [hmac.digest(key, b"storage", "sha256"), *map(bytes.fromhex, inherited)]


def successor_of(path: Path) -> Path:
    return path.with_name(f"{path.name}.next")


def read_hook_keys(path: Path) -> tuple[bytes, ...]:
    """Returns the current key, followed by the new key during a rotation. Raises ``KeyRefused``."""
    files = (path, successor_of(path)) if successor_of(path).exists() else (path,)
    return tuple(dict.fromkeys(map(read_hook_key, files)))


def write_hook_keys(path: Path, keys: Sequence[bytes]) -> None:
    """Writes the keys. A crash never loses a key, and never pairs a key with an abandoned
    successor. Raises ``OSError``."""
    successor = successor_of(path)
    if successor.exists() and successor.read_bytes().strip() not in keys:
        remove_file(successor)
    replace_file(path, keys[0] + b"\n")
    if len(keys) > 1:
        replace_file(successor, keys[1] + b"\n", like=path)
    else:
        remove_file(successor)


def fingerprint(key: bytes) -> str:
    """Identifies the key without revealing it. Returns an empty string if there is no key."""
    return hmac.digest(key, b"fingerprint", "sha256").hex()[:16] if key else ""

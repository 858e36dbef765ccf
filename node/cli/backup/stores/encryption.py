"""Encrypts backups in the age format (https://age-encryption.org/v1), with one secret.

The secret is an X25519 identity, and every stored file is an age file for it. age does not say who
has written a file, and a file's SHA-256 would reveal known content. So HKDF derives two keys for
HMAC-SHA-256 from the secret. One turns digests into stored names. The other authenticates each
*record*, such as a backup's manifest, together with its name. A manifest has the SHA-256 of
everything else, so nobody without the secret can forge, alter or renumber a backup.

Not hidden: the number, sizes, kinds and times of the files.
"""

import hmac
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pyrage  # type: ignore[import-untyped]
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from node.cli.backup.stores.store import Write

_CHUNK_BYTES = 64 * 1024
_TAG_BYTES = 16
_HEADER_BYTES_MAX = 1024
"""The header's size varies, because the library adds a stanza of random length."""


class NotAuthentic(Exception):
    """The data is damaged, or was not written with this secret."""


class Plain:
    """Stores everything as it is."""

    suffix = ""

    def conceal(self, digest: str) -> str:
        return digest

    def fits(self, stored_bytes: int, size_bytes: int) -> bool:
        """Whether content of ``size_bytes`` can have this stored size."""
        return stored_bytes == size_bytes

    def encrypt(self, pieces: Iterable[bytes], write: Write) -> None:
        for piece in pieces:
            write(piece)

    def decrypt(self, pieces: Iterable[bytes], write: Write) -> None:
        """Raises ``NotAuthentic``, possibly after it has written a part."""
        for piece in pieces:
            write(piece)

    def seal(self, name: str, content: bytes) -> bytes:
        return content

    def unseal(self, name: str, stored: bytes) -> bytes:
        """Raises ``NotAuthentic``."""
        return stored


class Encrypted(Plain):
    suffix = ".age"

    def __init__(self, secret: str) -> None:
        self._identity = pyrage.x25519.Identity.from_str(secret)
        self._recipient = self._identity.to_public()
        self._name_key = self._derived(b"gitquorum-backup/names")
        self._record_key = self._derived(b"gitquorum-backup/records")

    def _derived(self, purpose: bytes) -> bytes:
        return HKDF(SHA256(), 32, salt=None, info=purpose).derive(str(self._identity).encode())

    def conceal(self, digest: str) -> str:
        return hmac.digest(self._name_key, digest.encode(), "sha256").hex()

    def fits(self, stored_bytes: int, size_bytes: int) -> bool:
        chunks = max(1, -(-size_bytes // _CHUNK_BYTES))
        return 0 < stored_bytes - size_bytes - chunks * _TAG_BYTES <= _HEADER_BYTES_MAX

    def encrypt(self, pieces: Iterable[bytes], write: Write) -> None:
        _Pipe(pieces, write).through(pyrage.encrypt_io, self._recipient)

    def decrypt(self, pieces: Iterable[bytes], write: Write) -> None:
        _Pipe(pieces, write).through(pyrage.decrypt_io, self._identity)

    def seal(self, name: str, content: bytes) -> bytes:
        """The first line of the plaintext authenticates the rest."""
        return bytes(pyrage.encrypt(self._mac(name, content) + b"\n" + content, [self._recipient]))

    def unseal(self, name: str, stored: bytes) -> bytes:
        plain = bytearray()
        self.decrypt([stored], plain.extend)
        mac, _, content = bytes(plain).partition(b"\n")
        if not hmac.compare_digest(mac, self._mac(name, content)):
            raise NotAuthentic
        return content

    def _mac(self, name: str, content: bytes) -> bytes:
        message = name.encode() + b"\n" + content
        return hmac.digest(self._record_key, message, "sha256").hex().encode()


def new_secret() -> str:
    return str(pyrage.x25519.Identity.generate())


def secret_in(text: str) -> str | None:
    """Returns the secret in a file as ``age-keygen`` writes it, unless there is not exactly one."""
    lines = (line.partition("#")[0] for line in text.upper().splitlines())
    secrets = list({line.strip().strip("\"'") for line in lines} - {""})
    try:
        return str(pyrage.x25519.Identity.from_str(secrets[0])) if len(secrets) == 1 else None
    except pyrage.IdentityError:
        return None


class _Pipe:
    """Both files of a call to pyrage. The library rewords the exceptions of its files, and drops
    those of its last write, so the first one is kept here and raised again."""

    def __init__(self, pieces: Iterable[bytes], write: Write) -> None:
        self._pieces = filter(None, pieces)
        self._write = write
        self._rest = memoryview(b"")
        self._failure: BaseException | None = None

    def through(self, convert: Callable[..., None], key: Any) -> None:
        reads = self._calls_of(self._read)
        writes = self._calls_of(self._written)
        with closing(reads), closing(writes):
            next(reads)
            next(writes)
            file = SimpleNamespace(read=reads.send, write=writes.send, flush=int)
            try:
                convert(file, file, [key])
            except (pyrage.DecryptError, pyrage.EncryptError, OSError) as error:
                if self._failure is None:
                    raise NotAuthentic from error
        if self._failure is not None:
            raise self._failure

    def _calls_of(self, function: Callable[[Any], object]) -> Generator[object, Any]:
        """A generator resumes inside its ``try``. A method could get a ``KeyboardInterrupt`` before
        it has entered one, and the interruption would then look like damage."""
        result: object = None
        try:
            while True:
                result = function((yield result))
        except GeneratorExit:
            raise
        except BaseException as error:
            self._failure = self._failure or error
            raise OSError from error

    def _read(self, size: int) -> bytes:
        if not self._rest:
            self._rest = memoryview(next(self._pieces, b""))
        piece = bytes(self._rest[:size])
        self._rest = self._rest[size:]
        return piece

    def _written(self, piece: bytes) -> int:
        self._write(piece)
        return len(piece)

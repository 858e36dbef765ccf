"""Reads and writes the small entries whose names are not digests: manifests, notes and claims.
With a secret, each is encrypted, and authenticated together with its name."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from node.cli.backup.stores.encryption import NotAuthentic, Plain
from node.cli.backup.stores.store import Entry, Store

RECORD_BYTES_MAX = 256 * 1024**2
"""Only the manifests of formats 1 and 2 can be large, because those have no tables."""


class Damaged(Exception):
    """A stored file is missing, or its content differs from what was written."""

    def __init__(self, file: str, flaw: str) -> None:
        super().__init__(f"{file} {flaw}")
        self.file = file
        self.flaw = flaw


class Missing(Damaged):
    def __init__(self, file: str) -> None:
        super().__init__(file, "is missing")


class Records:
    def __init__(self, store: Store, encryption: Plain) -> None:
        self._store = store
        self._encryption = encryption

    def stored_name(self, name: str) -> str:
        return name + self._encryption.suffix

    def entries(self, folder: str) -> list[Entry]:
        suffix = self._encryption.suffix
        found = (each for each in self._store.entries(folder) if each.name.endswith(suffix))
        return [replace(each, name=each.name.removesuffix(suffix)) for each in found]

    def names(self, folder: str, *endings: str) -> list[str]:
        return [each.name for each in self.entries(folder) if each.name.endswith(endings)]

    def read(self, name: str, bytes_max: int = RECORD_BYTES_MAX) -> bytes:
        """Raises ``Damaged``."""
        stored = self.stored_name(name)
        content = bytearray()
        with reading_errors(stored):
            for piece in self._store.read(stored):
                content += piece
                if len(content) > bytes_max:
                    raise Damaged(stored, "is too large")
            return self._encryption.unseal(name, bytes(content))

    def create(self, name: str, content: bytes, *, retry: bool = True) -> bool:
        """Returns False if a shared store has the name. After a retry, that may be this record."""
        sealed = self._encryption.seal(name, content)
        try:
            with self._store.creating(self.stored_name(name), len(sealed), retry=retry) as write:
                write(sealed)
        except FileExistsError:
            if not self._store.is_shared:
                raise
            return False
        return True

    def overwrite(self, name: str, content: bytes) -> None:
        self._store.overwrite(self.stored_name(name), self._encryption.seal(name, content))

    def delete(self, name: str) -> None:
        self._store.delete(self.stored_name(name))


@contextmanager
def reading_errors(name: str) -> Iterator[None]:
    """Turns the errors that concern only this file into ``Damaged``."""
    try:
        yield
    except FileNotFoundError as error:
        raise Missing(name) from error
    except OSError as error:
        raise Damaged(name, f"cannot be read: {error.strerror}") from error
    except NotAuthentic as error:
        raise Damaged(name, "is damaged, or was not written with this secret") from error

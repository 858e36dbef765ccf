"""The hash function that names a repository's objects, and everything that follows from that
function.

``Register.object_format`` is the format of a repository. Code that has an object ID or a pack uses
``ObjectFormat.of`` or ``PackRef.object_format`` instead. No other module knows the length of an
object ID or of a pack's checksum.

Inside a node, ``ZERO_OID`` means "no object" in every format. git instead writes one zero per digit
of an object ID, so IDs that are sent to git, hooks and clients must be converted with
``ObjectFormat.spelled``.
"""

import hashlib
from enum import Enum
from typing import Protocol

from node.protocol.model.ids import ZERO_OID, Oid

OID_PATTERN = "[0-9a-f]{40}(?:[0-9a-f]{24})?"
"""A regular expression for an object ID of any format. It has no capturing group."""

_EMPTY_PACK_HEADER = b"PACK\0\0\0\2\0\0\0\0"


class Hasher(Protocol):
    def update(self, data: bytes, /) -> None: ...

    def digest(self) -> bytes: ...


class ObjectFormat(Enum):
    """A hash function. Each value is git's name for the function."""

    SHA1 = "sha1"
    SHA256 = "sha256"
    """The default format from Git 3.0 on."""

    @staticmethod
    def of(oid: str) -> ObjectFormat:
        """Returns the format of a full object ID, which must not be ``ZERO_OID``."""
        return ObjectFormat.SHA256 if len(oid) == 64 else ObjectFormat.SHA1

    @staticmethod
    def parse(name: str) -> ObjectFormat:
        """Raises ``ValueError`` with a message for the user."""
        for each in ObjectFormat:
            if each.value == name:
                return each
        raise ValueError(
            f"unknown object format {name[:40]!r}: "
            f"use {' or '.join(each.value for each in ObjectFormat)}"
        )

    @staticmethod
    def in_config(config: bytes) -> ObjectFormat:
        """Returns the object format declared in a git configuration file that starts with
        ``config_section``."""
        return (
            ObjectFormat.SHA256
            if ObjectFormat.SHA256.config_section in config
            else ObjectFormat.SHA1
        )

    @property
    def oid_bytes(self) -> int:
        """The size of a binary object ID, and of the checksum at the end of a pack or an index."""
        return 20 if self is ObjectFormat.SHA1 else 32

    @property
    def oid_digits(self) -> int:
        return 2 * self.oid_bytes

    @property
    def zero(self) -> Oid:
        """git's spelling of "no object"."""
        return Oid("0" * self.oid_digits)

    @property
    def empty_tree(self) -> Oid:
        return self.oid_of(b"tree", b"")

    @property
    def empty_pack(self) -> bytes:
        return _EMPTY_PACK_HEADER + self.hasher(_EMPTY_PACK_HEADER).digest()

    @property
    def config_section(self) -> bytes:
        """The beginning of a repository's configuration file.
        The caller may append further settings of ``[core]``."""
        if self is ObjectFormat.SHA1:
            return b"[core]\n\trepositoryformatversion = 0\n"
        return (
            f"[extensions]\n\tobjectformat = {self.value}\n[core]\n\trepositoryformatversion = 1\n"
        ).encode()

    def hasher(self, data: bytes = b"") -> Hasher:
        return hashlib.new(self.value, data, usedforsecurity=False)

    def oid_of(self, kind: bytes, content: bytes) -> Oid:
        """Returns the ID of an object. ``kind`` is ``blob``, ``tree``, ``commit`` or ``tag``."""
        hasher = self.hasher(b"%b %d\0" % (kind, len(content)))
        hasher.update(content)
        return Oid(hasher.digest().hex())

    def spelled(self, oid: Oid) -> Oid:
        """Returns ``oid`` as git writes it in this format. Only ``ZERO_OID`` changes."""
        return self.zero if oid == ZERO_OID else oid


def from_spelling(text: str) -> Oid:
    """The inverse of ``ObjectFormat.spelled``.
    Text that is not a full object ID is returned unchanged."""
    return ZERO_OID if text == ObjectFormat.of(text).zero else Oid(text)


def is_zero(oid: str) -> bool:
    """Whether ``oid`` is git's spelling of "no object" in any format."""
    return not oid.strip("0")

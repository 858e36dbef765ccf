"""Users' SSH keys: the accepted key types, and the fingerprint that identifies a key."""

from datetime import date, datetime
from typing import Annotated, Literal

import msgspec
lazy from cryptography.exceptions import UnsupportedAlgorithm
lazy from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
lazy from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_ssh_public_key,
)

from node.common.crypto.fingerprints import fingerprint_of_line
from node.records.access.protection.ref_patterns import check_limit

KINDS = (
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "ssh-rsa",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
)
RSA_BITS_MIN = 2048
RSA_BITS_MAX = 16_384
LENGTH_MAX = 4096

_MAKE = "make one with: ssh-keygen -t ed25519"


class Key(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """An SSH key as stored in a record."""

    key: str
    """The key as one line of a ``.pub`` file."""
    may: Literal["read", "write"] = "write"
    ends: date | None = None
    """The last day on which the key works (UTC)."""
    by: str = ""
    """The account and token that added the key. Whoever added it may have the private key."""
    refs: tuple[str, ...] = ()
    """The patterns of the refs that the key may write. Empty means any ref."""
    title: Annotated[str, msgspec.Meta(max_length=255)] = ""
    """The key's title, as set through the GitHub-compatible API. Empty if the title equals the
    key's name."""

    def __post_init__(self) -> None:
        check_limit(self.refs, self.may)

    def ended(self, now: datetime) -> bool:
        return self.ends is not None and self.ends < now.date()

    @property
    def fingerprint(self) -> str:
        return fingerprint_of_line(self.key)


def public_key(text: str) -> str:
    """Returns a ``.pub`` file's content without the comment.
    Raises ``ValueError`` without quoting ``text``."""
    if "PRIVATE KEY" in text or text.startswith("PuTTY-User-Key-File"):
        raise ValueError(
            "this is a private key, which you must not share: use the public key file, "
            "which ends in .pub"
        )
    if "BEGIN SSH2 PUBLIC KEY" in text:
        raise ValueError("this key is in PuTTY's format: convert it with ssh-keygen -i -f FILE")
    words = text.split()
    if (
        len(text) > LENGTH_MAX
        or len(words) < 2
        or not text.strip().replace("\t", " ").isprintable()
    ):
        raise ValueError(
            "invalid SSH key: expected one line like ssh-ed25519 AAAA...; "
            "use the file whose name ends in .pub"
        )
    if words[0] not in KINDS:
        raise ValueError(
            "only Ed25519, ECDSA, RSA and security keys are accepted, "
            f"without options or a certificate: {_MAKE}"
        )
    line = " ".join(words[:2])
    _check(line)
    return line


def _check(line: str) -> None:
    try:
        key = load_ssh_public_key(line.encode())
        # The fingerprint of a non-canonically encoded key would not match the fingerprint shown by
        # the SSH client.
        whole = (
            line.startswith("sk-")
            or key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode() == line
        )
    except ValueError, UnsupportedAlgorithm, NotImplementedError:
        whole = False
    if not whole or not fingerprint_of_line(line):
        raise ValueError("this SSH key is damaged or truncated: copy the whole line again")
    if isinstance(key, RSAPublicKey) and not RSA_BITS_MIN <= key.key_size <= RSA_BITS_MAX:
        raise ValueError(
            f"invalid RSA key size {key.key_size}: must be {RSA_BITS_MIN} to {RSA_BITS_MAX} bits: "
            f"{_MAKE}"
        )

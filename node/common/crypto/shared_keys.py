"""A node's copy of the shared keys: the cluster's CA, the webhook key and the SSH host keys.

A node has one key of each kind, or two during a rotation: the old key, followed by the new one. The
files are the only state of a rotation, so any step can be repeated. Both the command and a running
node change the files through ``KeyFiles``.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import msgspec

from node.common.crypto.authority import CA, Authority, read_authorities, write_authorities
from node.common.crypto.certificates import issued_by_cluster
from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.crypto.hook_keys import fingerprint, new_hook_key, read_hook_keys, write_hook_keys
from node.common.crypto.host_keys import PAIR, HostKey, new_host_keys, read_host_keys
from node.common.crypto.key_files import locked, replace_file
from node.common.crypto.keys import KeyRefused

Kind = Literal["ca", "hook", "ssh"]
KINDS: tuple[Kind, ...] = ("ca", "hook", "ssh")


class SharedKey(msgspec.Struct, frozen=True):
    """A shared key and its fingerprint. The two SSH host keys count as one shared key."""

    fingerprint: str
    secret: bytes

    def __repr__(self) -> str:
        return f"<SharedKey {self.fingerprint}>"


class Holding(msgspec.Struct, frozen=True):
    """A node's stored keys of one kind (CA, webhook or SSH)."""

    keys: tuple[SharedKey, ...] = ()
    """Empty if the file is missing or damaged."""
    damage: str = ""
    """Why the file cannot be used."""
    in_use: bool = True
    """False if the feature that uses these keys (SSH or webhooks) is turned off on the node."""
    obstacle: str = ""
    """The reason why this node cannot safely replace the key, or an empty string."""

    @property
    def fingerprints(self) -> tuple[str, ...]:
        return _fingerprints(self.keys)


class KeyChange(msgspec.Struct, frozen=True):
    """Installs ``keys`` on a node whose current keys have the fingerprints in ``expected``."""

    kind: Kind
    expected: tuple[str, ...]
    keys: tuple[SharedKey, ...]
    switch: bool = False
    """Whether the node switches to a certificate from the new CA while the old CA is still trusted.
    Applies only to CA keys."""


@dataclass(frozen=True, slots=True)
class KeyFiles:
    """The files in which one node stores its shared keys. All methods do blocking I/O."""

    hook_key: Path
    ssh_host_keys: Path
    tls: tuple[Path, Path] | None
    """The certificate and its key. The CA's files are beside the certificate."""
    unused: tuple[Kind, ...] = ()
    peers_need_ca: bool = False

    def path(self, kind: Kind) -> Path:
        if kind == "ca":
            assert self.tls is not None, "a node without TLS holds no CA"
            return self.tls[0].with_name(CA)
        return self.hook_key if kind == "hook" else self.ssh_host_keys

    def read(self) -> dict[Kind, Holding]:
        """Reads the keys. Includes the CA only if the cluster issued the node's certificate: an
        external CA is never shared."""
        try:
            has_ca = self.tls is not None and issued_by_cluster(self.tls[0].read_bytes())
        except OSError:
            has_ca = True  # write() reports the unreadable certificate
        return {kind: self._holding(kind) for kind in KINDS if kind != "ca" or has_ca}

    def write(self, change: KeyChange) -> None:
        """Applies a change. It is safe to repeat. Raises ``KeyRefused``."""
        path = self.path(change.kind)
        try:
            with locked(path.parent):
                current = self._holding(change.kind).fingerprints
                if current not in (change.expected, _fingerprints(change.keys)):
                    raise KeyRefused(f"{path} was modified by another command meanwhile")
                self._write(change)
        except OSError as error:
            raise KeyRefused(
                f"cannot write to {path.parent}: {error.strerror}; run the command where that "
                "folder is writable (see: gitquorum manual run/keys#read-only-key-folders)"
            ) from error

    def _write(self, change: KeyChange) -> None:
        secrets = [key.secret for key in change.keys]
        if change.kind == "hook":
            write_hook_keys(self.hook_key, secrets)
        elif change.kind == "ssh":
            replace_file(self.ssh_host_keys, b"".join(secrets))
        elif self.tls is not None:
            authorities = [Authority.decode(each) for each in secrets]
            write_authorities(authorities, *self.tls, switch=change.switch)

    def _holding(self, kind: Kind) -> Holding:
        path = self.path(kind)
        in_use = kind not in self.unused
        obstacle = _PEERS_NEED_CA if kind == "ca" and self.peers_need_ca else ""
        try:
            keys = tuple(_read(kind, path)) if os.path.lexists(path) else ()
        except KeyRefused as refused:
            return Holding(damage=str(refused), in_use=in_use, obstacle=obstacle)
        return Holding(keys, in_use=in_use, obstacle=obstacle)


_PEERS_NEED_CA = (
    'with mutual_tls = "off", it checks its peers against the CA that it read at its start; '
    "turn on mutual TLS first (see: gitquorum manual run/deploy#between-nodes)"
)


def new_key(kind: Kind, predecessors: Iterable[SharedKey] = ()) -> SharedKey:
    if kind == "ca":
        return _of_authority(Authority.new())
    if kind == "hook":
        return _of_hook_key(new_hook_key(key.secret for key in predecessors))
    return _of_pair(new_host_keys())


def _read(kind: Kind, path: Path) -> Iterable[SharedKey]:
    if kind == "hook":
        return map(_of_hook_key, read_hook_keys(path))
    if kind == "ssh":
        keys = read_host_keys(path)
        return (
            _of_pair(keys[first : first + len(PAIR)]) for first in range(0, len(keys), len(PAIR))
        )
    authorities = read_authorities(path.parent)
    if len(authorities) > 2 or not all(issued_by_cluster(each.encode()) for each in authorities):
        raise KeyRefused(
            f"{path} contains certificates other than the cluster's CA; move them to another file"
        )
    return map(_of_authority, authorities)


def _of_authority(authority: Authority) -> SharedKey:
    return SharedKey(authority.fingerprint, authority.encode())


def _of_hook_key(key: bytes) -> SharedKey:
    return SharedKey(fingerprint(key), key)


def _of_pair(pair: tuple[HostKey, ...]) -> SharedKey:
    secret = "".join(key.private for key in pair).encode()
    return SharedKey(fingerprint_of_line(pair[0].public), secret)


def _fingerprints(keys: Iterable[SharedKey]) -> tuple[str, ...]:
    return tuple(key.fingerprint for key in keys)

"""The cluster's SSH host keys: one file that is the same on all nodes.

The file contains two private keys in OpenSSH's format: an Ed25519 key, and an ECDSA key for Java
clients that lack Ed25519. A rotation appends two new keys. The old keys still sign, and the new
keys are announced so that clients can store them.
"""

import re
from pathlib import Path
from typing import NamedTuple

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_ssh_private_key,
)

from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.crypto.key_files import state_of
from node.common.crypto.keys import KeyRefused, read_secret
from node.common.text.files import decode
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId

PAIR = ("ssh-ed25519", "ecdsa-sha2-nistp256")

_BLOCK = re.compile(
    r"-----BEGIN OPENSSH PRIVATE KEY-----.*?-----END OPENSSH PRIVATE KEY-----", re.DOTALL
)
_ADVICE = "copy it from another node; if none has one, make it: gitquorum ssh rotate --now"


class HostKey(NamedTuple):
    private: str
    public: str
    """The public key, in the format used after the host name in ``known_hosts``."""


def new_host_keys() -> tuple[HostKey, ...]:
    keys = ed25519.Ed25519PrivateKey.generate(), ec.generate_private_key(ec.SECP256R1())
    blocks = (
        key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
        for key in keys
    )
    return tuple(HostKey(block, _public(block)) for block in blocks)


def new_pair() -> str:
    """Generates the content of a new host key file."""
    return "".join(key.private for key in new_host_keys())


def read_host_keys(path: Path) -> tuple[HostKey, ...]:
    """Reads two keys, or four during a rotation. Raises ``KeyRefused``."""
    content = read_secret(path, _ADVICE)
    blocks = _BLOCK.findall(decode(content, path, errors="replace"))
    try:
        keys = tuple(HostKey(f"{block}\n", _public(block)) for block in blocks)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise KeyRefused(f"a key in {path} is damaged or encrypted: {_ADVICE}") from error
    algorithms = tuple(key.public.partition(" ")[0] for key in keys)
    if algorithms not in (PAIR, PAIR * 2):
        raise KeyRefused(f"{path} must contain an Ed25519 key followed by an ECDSA key: {_ADVICE}")
    return keys


def _public(block: str) -> str:
    key = load_ssh_private_key(block.encode(), None).public_key()
    return key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


class HostKeys:
    """The host keys of a running node, and the fingerprints that its peers report."""

    def __init__(self, path: Path) -> None:
        """Raises ``KeyRefused``."""
        self.peers: dict[NodeId, tuple[str, ...]] = {}
        """The host key fingerprints last reported by each peer.
        A peer without SSH reports no fingerprints."""
        self.refusal = ""
        """Why the key file cannot be loaded.
        The previous keys stay in use until the file is fixed."""
        self._path = path
        self._seen = state_of(path)
        self._install(read_host_keys(path))

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        self.peers[peer] = pong.host_keys

    def reload(self) -> bool:
        """Reloads the file if it has changed. Returns whether the keys have changed."""
        seen = state_of(self._path)
        if seen == self._seen:
            return False
        self._seen = seen
        before = self.public
        try:
            self._install(read_host_keys(self._path))
        except KeyRefused as refused:
            self.refusal = str(refused)
        return self.public != before

    @property
    def mismatch(self) -> str:
        """Returns why these keys must not be presented to clients, or an empty string if they are
        safe to present (S8)."""
        reported = [set(keys) for keys in self.peers.values() if keys]
        signing = self.fingerprints[: len(PAIR)]
        if not reported or any(keys.issuperset(signing) for keys in reported):
            return ""
        return f"no other node knows the host keys in {self._path}: give all nodes the same file"

    def _install(self, keys: tuple[HostKey, ...]) -> None:
        self.private = tuple(key.private for key in keys)
        self.public = tuple(key.public for key in keys)
        self.fingerprints = tuple(map(fingerprint_of_line, self.public))
        self.refusal = ""

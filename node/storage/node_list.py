"""Stores the cluster information that must survive the loss of the journal. Implements
``ports.NodeFolder`` on disk.

    nodes.json       the last known list of nodes, used by the node and the CLI to find the peers
    founding.json    the cluster that the node belongs to

Both are in the data directory, with copies beside the private key as ``key.pem.nodes.json`` and
``key.pem.founding.json``. The copies reveal when a data directory has accidentally been emptied or
replaced by an old one (``membership/recall.py``). If the key's folder is read-only, the copies are
in the user's state folder, ``~/.local/state/gitquorum``.

A node that can write to neither folder founds a cluster only if its data directory has the file
``.may-found``. A reset creates that file, and so does the Helm chart for a new cluster.
"""

import asyncio
import json
import os
import threading
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from node.cluster.peers.founding import FoundingRecord
from node.protocol.recovery.founding import foreign
from node.records.catalog.nodes import NodeList, decode_nodes, encode_nodes
from node.storage.files import fsync, write_all

PERMIT = ".may-found"

_writing = threading.Lock()
"""Serializes writes, because a write continues in its thread after its caller is cancelled."""


def load_nodes(data_dir: Path, private_key: Path | None = None) -> NodeList | None:
    """Returns the newer of the two stored node lists, or ``None`` if both are unreadable.
    The next heartbeat rewrites both."""
    own, nodes = DiskFolder.of_data(data_dir).read()
    other, copy = DiskFolder.outside(data_dir, private_key).read() if private_key else (None, None)
    if copy is None or (own and other and foreign(own.founders, other.founders)):
        return nodes
    return copy if nodes is None or copy.supersedes(nodes) else nodes


class DiskFolder:
    """The node list and the founding record in one location, which is either the data directory or
    a folder that outlasts it."""

    def __init__(self, folder: Path, prefix: str) -> None:
        self.nodes_file = folder / f"{prefix}nodes.json"
        self.founding_file = folder / f"{prefix}founding.json"

    @classmethod
    def of_data(cls, data_dir: Path) -> DiskFolder:
        return cls(data_dir, "")

    @classmethod
    def of_key(cls, private_key: Path) -> DiskFolder:
        return cls(private_key.parent, f"{private_key.name}.")

    @classmethod
    def outside(cls, data_dir: Path, private_key: Path) -> DiskFolder:
        """Returns the location of the copies: one that has a record, or else a writable one."""
        places = [cls.of_key(private_key)]
        if folder := _state_folder(data_dir):
            with suppress(OSError):  # the caller may have no right to read the key
                places.append(cls(folder, f"{sha256(private_key.read_bytes()).hexdigest()[:16]}."))
        return max(places, key=lambda each: (os.path.exists(each.founding_file), each.writable))

    @property
    def may_found(self) -> bool:
        return os.path.exists(self.founding_file.with_name(PERMIT))

    def permit_founding(self) -> None:
        permit = self.founding_file.with_name(PERMIT)
        permit.touch()
        fsync(permit)
        fsync(permit.parent)

    @property
    def writable(self) -> bool:
        """Whether the folder can be written to.
        Containers often mount the key's folder read-only."""
        return os.access(self.nodes_file.parent, os.W_OK)

    def read(self) -> tuple[FoundingRecord | None, NodeList | None]:
        return self._read_founding(), self._read_nodes()

    def write_founding(self, record: FoundingRecord) -> None:
        _write(self.founding_file, "founding", msgspec.json.encode(record, order="deterministic"))
        if self.may_found:
            remove(self.founding_file.with_name(PERMIT))

    async def load(self) -> tuple[FoundingRecord | None, NodeList | None]:
        return await asyncio.to_thread(self.read)

    async def save_founding(self, record: FoundingRecord) -> None:
        await asyncio.to_thread(self.write_founding, record)

    async def save_nodes(self, nodes: NodeList | None) -> None:
        if nodes is None:
            await asyncio.to_thread(remove, self.nodes_file)
        else:
            await asyncio.to_thread(_write, self.nodes_file, "list", encode_nodes(nodes))

    def _read_nodes(self) -> NodeList | None:
        try:
            blob, checksum = _read(self.nodes_file, "list")
            nodes = decode_nodes(blob)
            return nodes if sha256(encode_nodes(nodes)).hexdigest() == checksum else None
        except _UNREADABLE:
            return None

    def _read_founding(self) -> FoundingRecord | None:
        """Reads the founding record.
        A damaged file does not identify the cluster, but proves that the node belonged to one."""
        try:
            blob, checksum = _read(self.founding_file, "founding")
            if sha256(blob).hexdigest() == checksum:
                return msgspec.json.decode(blob, type=FoundingRecord)
        except FileNotFoundError, NotADirectoryError:
            return None
        except _UNREADABLE:
            pass
        return FoundingRecord()


def make_state_folder(data_dir: Path, private_key: Path) -> None:
    """Creates the user's state folder, if the node needs it and can."""
    folder = _state_folder(data_dir)
    if folder is None or DiskFolder.of_key(private_key).writable:
        return
    with suppress(OSError):
        for each in reversed((folder, *folder.parents)):
            if not each.exists():
                each.mkdir(mode=0o700)
                fsync(each.parent)


def _state_folder(data_dir: Path) -> Path | None:
    """Returns ``None`` if the folder could vanish with the data, as when the user's home is the
    mount point of the data's volume."""
    named = os.environ.get("XDG_STATE_HOME")
    home = Path(named or os.path.expanduser("~"))
    if not home.is_absolute() or not os.path.isdir(home):
        return None
    home = home.resolve()
    data = data_dir.resolve()
    if data.is_relative_to(home) or home.is_relative_to(data):
        return None
    return home / ("gitquorum" if named else ".local/state/gitquorum")


def remove(path: Path) -> None:
    with _writing:
        path.unlink(missing_ok=True)
        fsync(path.parent)


_UNREADABLE = (OSError, ValueError, KeyError, TypeError, msgspec.DecodeError)


def _read(path: Path, field: str) -> tuple[bytes, str]:
    stored = json.loads(path.read_bytes())
    return msgspec.json.encode(stored[field]), stored["sha256"]


def _write(path: Path, field: str, blob: bytes) -> None:
    temporary = path.with_suffix(".new")
    with _writing:
        with temporary.open("wb") as file:
            write_all(
                file.fileno(),
                b'{"sha256":"%b","%b":%b}\n'
                % (sha256(blob).hexdigest().encode(), field.encode(), blob),
            )
        fsync(temporary)
        temporary.replace(path)
        fsync(path.parent)

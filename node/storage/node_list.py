"""Keeps the last known list of nodes in ``nodes.json``, for the next start and for commands.

It is a file of its own because a node that has lost its journal needs it to find its peers. Once the cluster has grown, a
second copy lies beside the private key: founders that have lost their data directories must not found the cluster again.
"""

import asyncio
import json
import os
import threading
from hashlib import sha256
from pathlib import Path

from node.access.nodes import NodeList, decode_nodes, encode_nodes
from node.storage.files import fsync, write_all

FILE_NAME = "nodes.json"

_writing = threading.Lock()
"""A write goes on in its thread when its caller is cancelled."""


def load_nodes(data_dir: Path, private_key: Path | None = None) -> NodeList | None:
    """``None`` if the files are missing or damaged. The next heartbeat replaces them."""
    return _read(data_dir / FILE_NAME) or (_read(_beside(private_key)) if private_key else None)


async def save_nodes(data_dir: Path, private_key: Path, nodes: NodeList) -> None:
    """Atomic and durable. Raises ``OSError``."""

    def save() -> None:
        with _writing:
            try:
                if (nodes.grown or _beside(private_key).exists()) and keeps_copy(private_key):
                    _write(_beside(private_key), encode_nodes(nodes))
            finally:
                _write(data_dir / FILE_NAME, encode_nodes(nodes))

    await asyncio.to_thread(save)


def keeps_copy(private_key: Path) -> bool:
    """Containers often mount the key read-only."""
    return os.access(private_key.parent, os.W_OK)


def _beside(private_key: Path) -> Path:
    return private_key.with_name(f"{private_key.name}.{FILE_NAME}")


def _read(path: Path) -> NodeList | None:
    try:
        stored = json.loads(path.read_bytes())
        nodes = decode_nodes(json.dumps(stored["list"]).encode())
        return nodes if sha256(encode_nodes(nodes)).hexdigest() == stored["sha256"] else None
    except (OSError, ValueError, KeyError, TypeError):
        return None


def _write(path: Path, blob: bytes) -> None:
    temporary = path.with_suffix(".new")
    with temporary.open("wb") as file:
        write_all(file.fileno(), b'{"sha256":"%b","list":%b}\n' % (sha256(blob).hexdigest().encode(), blob))
    fsync(temporary)
    temporary.replace(path)
    fsync(path.parent)

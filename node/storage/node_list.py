"""Keeps the last known list of nodes in ``nodes.json``, for the next start and for commands.

It is a file of its own because a node that has lost its journal needs it to find its peers.
"""

import asyncio
import json
import threading
from hashlib import sha256
from pathlib import Path

from node.access.nodes import NodeList, decode_nodes, encode_nodes
from node.storage.files import fsync, write_all

FILE_NAME = "nodes.json"

_writing = threading.Lock()
"""A write goes on in its thread when its caller is cancelled."""


def load_nodes(data_dir: Path) -> NodeList | None:
    """``None`` if the file is missing or damaged. The next heartbeat replaces it."""
    try:
        stored = json.loads((data_dir / FILE_NAME).read_bytes())
        nodes = decode_nodes(json.dumps(stored["list"]).encode())
        return nodes if sha256(encode_nodes(nodes)).hexdigest() == stored["sha256"] else None
    except (OSError, ValueError, KeyError, TypeError):
        return None


async def save_nodes(data_dir: Path, nodes: NodeList) -> None:
    """Atomic and durable. Raises ``OSError``."""
    await asyncio.to_thread(_write, data_dir, encode_nodes(nodes))


def _write(data_dir: Path, blob: bytes) -> None:
    temporary = data_dir / f"{FILE_NAME}.new"
    with _writing:
        with temporary.open("wb") as file:
            write_all(file.fileno(), b'{"sha256":"%b","list":%b}\n' % (sha256(blob).hexdigest().encode(), blob))
        fsync(temporary)
        temporary.replace(data_dir / FILE_NAME)
        fsync(data_dir)

"""Resets a node: moves its data into ``.former``, and makes the node forget its cluster (I7).
Blocking.

``gitquorum node reset`` only writes a request to the data directory, and the node performs the
reset at its next start. This also works in a container. If a reset is interrupted, the node
finishes it before using any data.
"""

import time
from pathlib import Path

import msgspec

from node.cluster.peers.founding import FoundingRecord
from node.common.ports.errors import StorageError
from node.storage.files import fsync, rewrite_all
from node.storage.lock import LOCK_NAME, DataDirectoryLock
from node.storage.node_list import DiskFolder, remove
from node.storage.volumes import own_entries

FORMER = ".former"
REQUEST = ".reset"
_STAYS = (FORMER, REQUEST, LOCK_NAME)


class _Request(msgspec.Struct):
    folder: str
    may_found: bool
    wanted_id: str


def request_reset(data_dir: Path, *, may_found: bool, wanted_id: str = "") -> Path:
    """Records the request, and returns the folder to which the reset will move the data.
    Raises ``OSError``."""
    earlier = _read(data_dir)
    folder = earlier.folder if earlier else time.strftime("%Y%m%d-%H%M%S", time.gmtime(time.time()))
    while not earlier and (data_dir / FORMER / folder).exists():
        folder += "a"
    data_dir.mkdir(mode=0o700, exist_ok=True)
    rewrite_all(
        data_dir / REQUEST,
        data_dir / f"{REQUEST}.new",
        msgspec.json.encode(_Request(folder, may_found, wanted_id)),
    )
    fsync(data_dir / REQUEST)
    fsync(data_dir)
    return data_dir / FORMER / folder


def reset_if_requested(data_dir: Path, private_key: Path) -> Path | None:
    """Performs a requested reset, and returns the folder with the former data.
    Raises ``StorageError`` or ``OSError``."""
    request = _read(data_dir)
    if request is None:
        return None
    lock = DataDirectoryLock.acquire(data_dir)
    former = data_dir / FORMER / request.folder
    try:
        _move_data(data_dir, former)
        key = DiskFolder.outside(data_dir, private_key)
        if key.writable:
            remove(key.nodes_file)
            remove(key.founding_file)
        elif key.read() != (None, None):
            raise StorageError(
                f"cannot finish the reset: delete {key.founding_file} and {key.nodes_file} manually"
            )
        if not request.may_found:
            DiskFolder.of_data(data_dir).write_founding(FoundingRecord(wanted_id=request.wanted_id))
        elif not key.writable:
            DiskFolder.of_data(data_dir).permit_founding()
        remove(data_dir / REQUEST)
    finally:
        lock.release()
    return former


def former_data(data_dir: Path) -> list[Path]:
    """Returns the folders that earlier resets created, oldest first.
    Folders without a repository are omitted."""
    return [
        folder for folder in sorted(data_dir.glob(f"{FORMER}/*")) if any(folder.glob("[!.]*/*.git"))
    ]


def _move_data(data_dir: Path, former: Path) -> None:
    former.mkdir(parents=True, exist_ok=True)
    for path in own_entries(data_dir):
        if path.name not in _STAYS and not (former / path.name).exists():
            path.rename(former / path.name)
    for folder in (former, former.parent, data_dir):
        fsync(folder)
    # An interrupted reset may have written this file.
    remove(DiskFolder.of_data(data_dir).founding_file)


def _read(data_dir: Path) -> _Request | None:
    try:
        return msgspec.json.decode((data_dir / REQUEST).read_bytes(), type=_Request)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        # Opening the journal will report a permission error.
        return None
    except msgspec.DecodeError as error:
        raise StorageError(
            f"{data_dir / REQUEST} is damaged: delete it, and run gitquorum node reset again"
        ) from error

"""Saves the settings and keys that all nodes share in a backup folder, so that ``setup --restore``
can bring them back.

A plain directory has one ``keys.json``, as in all releases. A bucket may forbid overwriting, so
elsewhere the keys are one of the backup's files.
"""

from hashlib import sha256
from pathlib import Path

import msgspec

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import KEYS, Backup, BackupSet, Damaged, backup_file, file_of
from node.cli.backup.folder.opening import reading
from node.cli.backup.folder.records import Missing
from node.cli.client.errors import CommandError
from node.common.crypto.invitations import Welcome
from node.storage.files import fsync, write_private_text


class _Checksum(msgspec.Struct):
    sha256: str | None = None
    """Releases before 0.7.0 neither write nor read this field."""


def save_keys(folder: BackupSet, keys: Welcome) -> str:
    """Returns the value for ``Backup.keys_file``."""
    if not folder.plain_path:
        return folder.stored.put([msgspec.json.encode(keys)], "keys")
    content = msgspec.structs.asdict(keys) | {"sha256": _checksum(keys)}
    write_private_text(folder.plain_path / KEYS, msgspec.json.encode(content))
    fsync(folder.plain_path)
    return ""


def saved_keys(where: Path | Destination, number: int | None = None) -> Welcome | None:
    """Returns the keys for a backup, by default the last one. Raises ``CommandError``."""
    with reading(where) as folder:
        try:
            manifest = folder.manifest(backup_file(number or folder.numbers()[-1]))
        except Damaged:
            manifest = None  # the restore reports this, and says what to do
        try:
            return keys_of(folder, manifest)
        except Damaged as error:
            if error.file == KEYS:
                advice = "put back a copy, or delete it to continue with new keys"
                raise CommandError(f"{folder}/{KEYS} is damaged; {advice}") from error
            advice = "choose another backup with --number, or set up a cluster and run restore"
            raise CommandError(f"the keys in {folder} are unusable: {error}; {advice}") from error


def keys_of(folder: BackupSet, backup: Backup | None) -> Welcome | None:
    """Raises ``Damaged``."""
    if backup and backup.keys_file:
        file = file_of(backup.keys_file, "keys")
        return _decoded(b"".join(folder.lines(file)), folder.stored.stored_name(file))
    try:
        return _decoded(folder.records.read(KEYS), KEYS)
    except Missing:
        return None


def has_keys(folder: BackupSet, backup: Backup) -> bool:
    return bool(backup.keys_file or (folder.plain_path and (folder.plain_path / KEYS).exists()))


def _decoded(content: bytes, file: str) -> Welcome:
    try:
        keys = msgspec.json.decode(content, type=Welcome)
        checksum = msgspec.json.decode(content, type=_Checksum).sha256
    except (ValueError, msgspec.DecodeError) as error:
        # The decoder's message could quote a key.
        raise Damaged(file, "cannot be read") from error
    if checksum not in (None, _checksum(keys)):
        raise Damaged(file, "does not match its checksum")
    if "members" not in keys.settings:
        raise Damaged(file, "lacks the list of nodes")
    return keys


def _checksum(keys: Welcome) -> str:
    return sha256(msgspec.json.encode(keys)).hexdigest()

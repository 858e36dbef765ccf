"""Saves the settings and keys that all nodes share in a backup folder, so that ``setup --restore``
can bring them back."""

from pathlib import Path

import msgspec

from node.client.errors import CommandError
from node.crypto.invitations import Welcome
from node.storage.files import fsync, write_private_text

KEYS = "keys.json"


def save_keys(backup: Path, keys: Welcome) -> None:
    write_private_text(backup / KEYS, msgspec.json.encode(keys))
    fsync(backup)


def saved_keys(backup: Path) -> Welcome | None:
    try:
        return msgspec.json.decode((backup / KEYS).read_bytes(), type=Welcome)
    except FileNotFoundError:
        return None
    except (ValueError, msgspec.DecodeError) as error:
        raise CommandError(
            f"{backup / KEYS} is damaged; put back a copy, or delete it to continue with new keys"
        ) from error

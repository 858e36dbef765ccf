"""Makes ``hook.key`` in the folders of a cluster's nodes. All have the same, so that any of them can sign an event."""

import secrets
from collections.abc import Iterable
from pathlib import Path

from node.command.local.home import write_private_text

FILE = "hook.key"
"""The default of ``Config.hook_key``."""


def complete(folders: Iterable[Path]) -> list[Path]:
    """Gives each folder that has no key the one of the others, or a new one. Returns the files that it made."""
    paths = [folder / FILE for folder in folders]
    key = next((path.read_text() for path in paths if path.exists()), secrets.token_hex(32) + "\n")
    missing = [path for path in paths if path.parent.is_dir() and not path.exists()]
    for path in missing:
        write_private_text(path, key)
    return missing

"""Makes the keys that all nodes of a cluster share: any node can sign a webhook's event, and all are one host for SSH."""

import secrets
from collections.abc import Iterable
from pathlib import Path

from node.command.local.home import write_private_text
from node.crypto.host_keys import new_pair

FILES = {"hook.key": lambda: secrets.token_hex(32) + "\n", "ssh.key": new_pair}
"""The defaults of ``Config.hook_key`` and ``Config.ssh_host_keys``."""


def complete(folders: Iterable[Path]) -> list[Path]:
    """Gives each folder that lacks a key the one of the others, or a new one. Returns the files that it made."""
    folders, made = [folder for folder in folders if folder.is_dir()], []
    for file, new in FILES.items():
        paths = [folder / file for folder in folders]
        key = next((path.read_bytes() for path in paths if path.exists()), b"") or new()
        for path in paths:
            if not path.exists():
                write_private_text(path, key)
                made.append(path)
    return made

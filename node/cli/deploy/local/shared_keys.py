"""Creates the keys shared by all nodes, so that any node can sign a webhook event and SSH clients
see a single host."""

from collections.abc import Iterable
from pathlib import Path

from node.common.crypto.hook_keys import new_hook_key, successor_of
from node.common.crypto.host_keys import new_pair
from node.storage.files import write_private_text

FILES = {"hook.key": lambda: new_hook_key().decode() + "\n", "ssh.key": new_pair}
"""Maps the default file names of ``Config.hook_key`` and ``Config.ssh_host_keys`` to functions that
generate the keys."""


def complete(folders: Iterable[Path]) -> list[Path]:
    """Adds missing keys to each folder, and returns the new files.
    A key is generated only if no other folder has a copy."""
    folders = [folder for folder in folders if folder.is_dir()]
    made = []
    for file, new in FILES.items():
        paths = [folder / file for folder in folders]
        source = next((path for path in paths if path.exists()), None)
        key = (source and source.read_bytes()) or new()
        for path in paths:
            if not path.exists():
                # During a key rotation, copy the new key too.
                if source and successor_of(source).exists():
                    write_private_text(successor_of(path), successor_of(source).read_bytes())
                    made.append(successor_of(path))
                write_private_text(path, key)
                made.append(path)
    return made

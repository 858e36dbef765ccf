"""Finds the folders with keys that ``init`` has made in the current folder.
Up to 0.9.0, it left them without a ``.gitignore``."""

import os
from contextlib import suppress
from pathlib import Path

from node.cli.deploy import compose
from node.cli.deploy.local.home import Home
from node.storage.gitignore import ignore_folder


def ignore_earlier_folders(parent: Path) -> None:
    """Skips what this user may not write."""
    folders = list[Path]()
    with suppress(OSError):
        folders += parent.iterdir()
    for folder in folders:
        with suppress(OSError):
            if _holds(folder, "values.json", "keys/hook.key") or _holds(
                folder, "node.toml", "key.pem"
            ):
                ignore_folder(folder)
            elif _holds(folder, "cluster.json", "node-1/key.pem") or folder.name == compose.FOLDER:
                Home(folder).keep_out_of_git()


def _holds(folder: Path, *names: str) -> bool:
    return not folder.is_symlink() and all(os.path.isfile(folder / name) for name in names)

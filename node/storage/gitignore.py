"""Keeps the secrets and private data that a command writes out of ``git add``.

The patterns go into a ``.gitignore`` beside the files. It takes precedence over those of the parent
folders, moves with its folder, and also works in a repository that is created later. It has no
effect on files that git already tracks.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

NAME = ".gitignore"
HEADER = "# gitquorum keeps secrets or private data here. Do not commit them."
EVERYTHING = "*"

_NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)  # git does not read a symbolic link either


def ignore(folder: Path, *patterns: str) -> None:
    """Appends the patterns that the folder's file lacks. Call it before writing what they match.
    Raises ``OSError``."""
    present = _lines(folder)
    missing = [each for each in patterns if each not in present]
    if not missing:
        return
    text = "\n".join(["", HEADER, *missing, ""] if present else [HEADER, *missing, ""])
    with open(folder / NAME, "ab", opener=_open) as file:
        file.write(os.fsencode(text))


def ignore_folder(folder: Path) -> None:
    """Ignores all of a folder that holds only gitquorum's files."""
    ignore(folder, EVERYTHING)


def ignore_file(file: Path) -> None:
    ignore(file.parent, "/" + re.sub(r"[\\*?\[ ]", r"\\\g<0>", file.name))


def remove_if_only(folder: Path, *patterns: str) -> None:
    """Removes the folder's file, unless the user has added other patterns."""
    if _lines(folder) <= {HEADER, *patterns}:
        (folder / NAME).unlink()


def _lines(folder: Path) -> set[str]:
    with suppress(FileNotFoundError), open(folder / NAME, "rb", opener=_open) as file:
        return set(os.fsdecode(file.read()).splitlines())
    return set()


def _open(path: str, flags: int) -> int:
    """A new file is readable for those who can read its folder."""
    folder_mode = Path(path).parent.stat().st_mode
    return os.open(path, flags | _NO_FOLLOW, folder_mode & 0o644)

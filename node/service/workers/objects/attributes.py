"""Checks out the ``.gitattributes`` files that a merge or an upload reads.

``git merge`` reads them from its work tree. In a bare repository, most versions of git read none,
and some read those of the default branch. A work tree is the one source that all versions share.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from tempfile import TemporaryDirectory

from dulwich.errors import ObjectFormatException
from dulwich.objects import parse_tree

from node.service.workers.git import Git, ObjectReader, TooMuch, is_plain
from node.service.workers.objects.lookup import content_of

FOLDERS_MAX = 100_000
BYTES_MAX = 16 * 1024**2
"""The limit on all of the files together."""

_NAME = b".gitattributes"
_SETTINGS = b"""\
[merge]
\trenames = true
\trenameLimit = 7000
\tdirectoryRenames = conflict
\tconflictStyle = merge
\trenormalize = false
"""
"""The defaults of git 2.38 to 2.56. A node whose git has others must still merge the same way."""


@contextmanager
def empty_clone(git: Git) -> Iterator[tuple[Git, Path]]:
    """Yields a git and its empty work tree. It has a git directory of its own, so no file of this
    node's copy of the repository can change a result."""
    with TemporaryDirectory() as folder:
        git_dir = Path(folder)
        work_tree = git_dir / "work"
        for each in (git_dir / "refs", git_dir / "objects", work_tree):
            each.mkdir()
        (git_dir / "HEAD").write_text("ref: refs/heads/main\n")
        (git_dir / "config").write_bytes(git.object_format.config_section + _SETTINGS)
        yield git.in_work_tree(git_dir, work_tree), work_tree


def check_out(git: Git, reader: ObjectReader, ours: str, theirs: str, work_tree: Path) -> None:
    """Writes the attribute files of the commit ``ours``. It skips the folders that are the same in
    ``theirs``, because nothing is merged there. Raises ``TooMuch``, ``Unreadable``."""
    oid_bytes = git.object_format.oid_bytes
    folders = 0
    written_bytes = 0
    pending = [(work_tree, f"{ours}^{{tree}}", f"{theirs}^{{tree}}")]
    while pending:
        folder, our_tree, their_tree = pending.pop()
        our_entries = _entries(reader, our_tree, oid_bytes)
        their_entries = _entries(reader, their_tree, oid_bytes) if their_tree else {}
        for name, (mode, oid) in our_entries.items():
            their_mode, their_oid = their_entries.get(name, (0, ""))
            if S_ISDIR(mode) and oid != their_oid and _is_one_name(name):
                other = their_oid if S_ISDIR(their_mode) else ""
                pending.append((folder / os.fsdecode(name), oid, other))
                folders += 1
            elif name == _NAME and S_ISREG(mode):  # git does not follow a link here
                written_bytes += write(folder, content_of(reader, oid))
        if folders > FOLDERS_MAX or written_bytes > BYTES_MAX:
            raise TooMuch


def _entries(reader: ObjectReader, tree: str, oid_bytes: int) -> dict[bytes, tuple[int, str]]:
    """Returns the mode and the ID of each name."""
    try:
        entries = parse_tree(content_of(reader, tree), oid_bytes)
        return {name: (mode, oid.decode()) for name, mode, oid in entries}
    except ObjectFormatException as error:
        raise TooMuch from error


def _is_one_name(name: bytes) -> bool:
    """A push refuses other names. They could lead out of the work tree."""
    return b"/" not in name and is_plain(os.fsdecode(name))


def write(folder: Path, content: bytes) -> int:
    try:
        os.makedirs(folder, exist_ok=True)
        return (folder / os.fsdecode(_NAME)).write_bytes(content)
    except (OSError, RecursionError) as error:  # a path in a tree can exceed the system's limits
        raise TooMuch from error

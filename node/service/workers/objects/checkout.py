"""Refuses the paths and files that git can store, but that make ``git clone`` or ``git status``
fail.

The subsequent push runs fsck, which refuses other problems: NTFS and HFS+ aliases of ``.git``, a
``.gitmodules`` that is a link or has a dangerous URL, and duplicate entries. Only changed entries
are checked, so that a commit can repair a bad tree.
"""

import re
from stat import S_ISLNK, S_ISREG
from tempfile import NamedTemporaryFile

from node.service.workers.charsets import text_of
from node.service.workers.git import Git, ObjectReader, Unreadable
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import content_of

PATH_BYTES_MAX = 4095
"""Linux limits a path, and the target of a link, to 4,096 bytes including the final NUL."""
NAME_BYTES_MAX = 255
DEPTH_MAX = 100
CHANGES_BYTES_MAX = 64 * 1024**2
"""The limit on the output of ``git diff-tree``, which prints about 100 bytes plus the path for each
changed file."""
RAW = ("-r", "-z", "--raw", "--no-abbrev", "--no-renames", "--ignore-submodules=none")

Changes = list[tuple[bytes, bytes]]
"""For each changed file, its modes, IDs and status as ``RAW`` prints them, and its path."""

_ENCODING = b"working-tree-encoding"
_BEFORE_ATTRIBUTES = re.compile(rb'\s*(?:#.*|"(?:[^"\\]|\\[abfnrtv"\\]|\\[0-3][0-7]{2})*+"|\S*)')
"""A comment or a pattern. Git reads a pattern as unquoted if its quoting is invalid."""


def check_changes(git: Git, parent: str, tree: str) -> None:
    """Checks the entries of ``tree`` that differ from the commit ``parent``.
    For a root commit, ``parent`` is empty."""
    changes = changes_between(git, parent or git.object_format.empty_tree, tree)
    with git.reader() as reader:
        check_entries(git, reader, changes)


def changes_between(git: Git, old: str, new: str) -> Changes:
    output = git.output("diff-tree", *RAW, old, new, bytes_max=CHANGES_BYTES_MAX)
    fields = output.split(b"\0")
    return list(zip(fields[::2], fields[1::2], strict=False))


def check_entries(git: Git, reader: ObjectReader, changes: Changes) -> None:
    for facts, path in changes:
        _, mode, _, oid, status = facts.split()
        if status == b"D":
            continue
        check_length(path)
        if mode == b"120000" or (
            mode != b"160000" and path.endswith((b".gitmodules", b".gitattributes"))
        ):
            check_content(git, text_of(path), int(mode, 8), content_of(reader, oid.decode()))


def check_length(path: bytes) -> None:
    names = path.split(b"/")
    if (
        len(path) > PATH_BYTES_MAX
        or len(names) > DEPTH_MAX
        or max(map(len, names)) > NAME_BYTES_MAX
    ):
        raise Refused(
            f"Path too long (maximum: {PATH_BYTES_MAX} bytes, {DEPTH_MAX} levels, "
            f"{NAME_BYTES_MAX} bytes per name)."
        )


def check_content(git: Git, path: str, mode: int, content: bytes) -> None:
    if S_ISLNK(mode) and (not 0 < len(content) <= PATH_BYTES_MAX or b"\0" in content):
        raise Refused(
            f"Invalid symbolic link {path}: the target must be 1 to {PATH_BYTES_MAX} bytes long, "
            "with no NUL."
        )
    if S_ISREG(mode) and path.rpartition("/")[2] == ".gitattributes":
        for number, line in enumerate(content.split(b"\n"), 1):
            if (
                _ENCODING in line
                and _ENCODING in _BEFORE_ATTRIBUTES.sub(b"", line, count=1).split()
            ):
                raise Refused(
                    f"{path}, line {number}: the attribute working-tree-encoding needs a value."
                )
    if S_ISREG(mode) and path == ".gitmodules":
        with NamedTemporaryFile(buffering=0) as file:
            file.write(content)
            try:
                git.output(
                    "config", "--no-includes", f"--file={file.name}", "--list", "--name-only"
                )
            except Unreadable as error:
                # git read only the client's file, so the repository is not corrupt.
                raise Refused(
                    f"Git cannot parse .gitmodules: {str(error).replace(file.name, path)}."
                ) from error

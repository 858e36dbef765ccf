"""Parses the output of ``git diff-tree``."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self

from node.protocol.model.object_format import OID_PATTERN, is_zero
from node.workers.charsets import text_of
from node.workers.git import SUBMODULE

NO_MODE = "000000"
_INDEX = re.compile(rf"index ({OID_PATTERN})\.\.({OID_PATTERN})")
_OF_SUBMODULE = re.compile(rf"^(?:(?:new|deleted) file mode|index \S+) {SUBMODULE}$", re.MULTILINE)


@dataclass(slots=True)
class ChangedFile:
    number: int
    old_mode: str
    mode: str
    old_oid: str
    oid: str
    old_path: str
    path: str
    added: int = 0
    removed: int = 0
    binary: bool = False

    @property
    def patch_key(self) -> tuple[str, str]:
        """The key of this file's patch in ``patches_of``."""
        old = _side(self.old_oid, self.old_mode == SUBMODULE)
        return old, _side(self.oid, self.mode == SUBMODULE)

    def patch_command(self, old: str, new: str, *options: str) -> tuple[str, ...]:
        """Returns the arguments with which git prints only this file's patch between two trees.
        A path alone also selects the files of a folder that has had, or has taken, that name."""
        options = ("-p", "--full-index", "--no-ext-diff", "--no-textconv", *options)
        if self.old_path != self.path and self.old_oid != self.oid:
            return ("diff", *options, self.old_oid, self.oid)
        status = "A" if self.old_mode == NO_MODE else "D" if self.mode == NO_MODE else "MT"
        selection = ("--no-renames", f"--diff-filter={status}", old, new, "--", self.path)
        return ("diff-tree", "-r", *options, *selection)

    @classmethod
    def parse(cls, output: bytes) -> list[Self]:
        """Parses the output of ``-z --raw --numstat``.
        With ``-w``, git may omit a file's line counts."""
        fields = iter(text_of(output).split("\0")[:-1])
        files = dict[str, Self]()
        for head in fields:
            if head.startswith(":"):
                old_mode, mode, old_oid, oid, status = head[1:].split()
                old_path = next(fields)
                path = next(fields) if status[0] in "RC" else old_path
                files[path] = cls(
                    len(files) + 1,
                    old_mode=old_mode,
                    mode=mode,
                    old_oid=old_oid,
                    oid=oid,
                    old_path=old_path,
                    path=path,
                )
                continue
            added, removed, path = head.split("\t", 2)
            if not path:
                # The file was renamed or copied. Its old and new paths follow.
                next(fields)
                path = next(fields)
            file = files[path]
            file.binary = added == "-"
            file.added = 0 if file.binary else int(added)
            file.removed = 0 if file.binary else int(removed)
        return list(files.values())


def patches_of(patch: str) -> Iterator[tuple[tuple[str, str], str]]:
    """Splits a patch into files, keyed by their old and new objects.
    Names are not used, since their quoting varies."""
    for part in f"\n{patch}".split("\ndiff --git ")[1:]:
        head, found, body = part.partition("\n@@ ")
        if not found:
            continue
        for line in head.split("\n"):
            if index := _INDEX.match(line):
                is_submodule = bool(_OF_SUBMODULE.search(head))
                key = _side(index[1], is_submodule), _side(index[2], is_submodule)
                yield key, f"@@ {body}".removesuffix("\n")
                break


def _side(oid: str, is_submodule: bool) -> str:
    """A submodule can name any ID, even that of a file in the same diff.
    Its patch must not replace that file's."""
    return f"submodule {oid}" if is_submodule and not is_zero(oid) else oid

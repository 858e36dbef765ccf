"""Parses the output of ``git diff-tree``."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple, Self

from node.protocol.model.object_format import OID_PATTERN, is_zero
from node.service.workers.charsets import text_of
from node.service.workers.git_output import SUBMODULE

DIFF = ("diff-tree", "-r", "-M", "--no-ext-diff", "--no-textconv")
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
        new = _side(self.oid, self.mode == SUBMODULE)
        return _retyped(old, new) if self.is_retyped else (old, new)

    @property
    def is_retyped(self) -> bool:
        has_both = NO_MODE not in (self.old_mode, self.mode)
        return has_both and self.old_mode[:2] != self.mode[:2]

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
    Names are not used, since their quoting varies.

    Git prints a change of a file's type, such as to a symbolic link, as a deletion and an addition
    with the same header. Those become one patch.
    """
    parts: list[_Part] = []
    for part in _parts_of(patch):
        last = parts[-1] if parts else None
        if last and last.header == part.header and is_zero(last.key[1]):
            hunks = "\n".join(filter(None, (last.hunks, part.hunks)))
            parts[-1] = _Part("", _retyped(last.key[0], part.key[1]), hunks)
        else:
            parts.append(part)
    return ((part.key, part.hunks) for part in parts if part.hunks)


class _Part(NamedTuple):
    header: str
    key: tuple[str, str]
    hunks: str


def _parts_of(patch: str) -> Iterator[_Part]:
    for part in f"\n{patch}".split("\ndiff --git ")[1:]:
        head, found, body = part.partition("\n@@ ")
        header, *lines = head.split("\n")
        if index := next(filter(None, map(_INDEX.match, lines)), None):
            is_submodule = bool(_OF_SUBMODULE.search(head))
            key = _side(index[1], is_submodule), _side(index[2], is_submodule)
            yield _Part(header, key, f"@@ {body}".removesuffix("\n") if found else "")


def _retyped(old: str, new: str) -> tuple[str, str]:
    """Another file may change between the same objects, and has another patch then."""
    return f"retyped {old}", new


def _side(oid: str, is_submodule: bool) -> str:
    """A submodule can name any ID, even that of a file in the same diff.
    Its patch must not replace that file's."""
    return f"submodule {oid}" if is_submodule and not is_zero(oid) else oid

"""Parses the output of ``git diff-tree``."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self

from node.protocol.model.object_format import OID_PATTERN
from node.workers.charsets import text_of

NO_MODE = "000000"
_INDEX = re.compile(rf"index ({OID_PATTERN})\.\.({OID_PATTERN})")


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
                files[path] = cls(len(files) + 1, old_mode, mode, old_oid, oid, old_path, path)
                continue
            added, removed, path = head.split("\t", 2)
            file = files[path or (next(fields), next(fields))[1]]
            file.binary = added == "-"
            file.added, file.removed = (0, 0) if file.binary else (int(added), int(removed))
        return list(files.values())


def patches_of(patch: str) -> Iterator[tuple[tuple[str, str], str]]:
    """Splits a patch into files, keyed by their old and new object ids.
    Names are not used, since their quoting varies."""
    for part in f"\n{patch}".split("\ndiff --git ")[1:]:
        head, found, body = part.partition("\n@@ ")
        if found and (index := next(filter(None, map(_INDEX.match, head.split("\n"))), None)):
            yield (index[1], index[2]), f"@@ {body}".removesuffix("\n")

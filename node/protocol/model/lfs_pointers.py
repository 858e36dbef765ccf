"""Finds the large file that a blob points to. Reference: https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md

Like git-lfs, the parser accepts the format's older names, extensions, and any white space. If it missed a pointer, the next
garbage collection would drop that pointer's file (L5).
"""

import re

from node.protocol.model.ids import Digest

SIZES = range(100, 1025)
"""The possible sizes of a pointer, in bytes."""

_VERSION = re.compile(rb"(?:\A\s*|\Aext-[^\0]*\n)version \S*(?:git-lfs|hawser|git-media)")
_FILE = re.compile(rb"\soid sha256:([0-9a-f]{64})\s")
_EMPTY = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
"""git-lfs never uploads the empty file."""


def file_named_by(blob: bytes) -> Digest | None:
    found = _FILE.search(blob) if len(blob) in SIZES and _VERSION.match(blob) else None
    return Digest(name) if found and (name := found[1].decode()) != _EMPTY else None

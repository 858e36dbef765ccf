"""What ``REV:PATH`` in an address stands for. Refs are looked up in the value that the door has read, never on the disk."""

import heapq
import re
from dataclasses import dataclass

from node.latest import Latest
from node.protocol.ids import Position, RefName, RepoId
from node.protocol.register import Register

MENU_MAX = 30
"""Branches in the menu. All are on the page of refs."""

_FULL = re.compile("[0-9a-f]{40}")
_SHORT = re.compile("[0-9a-f]{7,39}")
"""Fewer digits could be guessed, and would show commits that a force push has taken back."""

_menus = Latest[tuple[RepoId, Position], list[str]](64)


@dataclass(frozen=True, slots=True)
class Rev:
    """``oid`` is empty if the repository has nothing of that name. It may be abbreviated."""

    word: str
    oid: str


def rev_of(register: Register, word: str) -> Rev:
    """A whole id comes first, so that no branch can stand in for a commit. Then a branch, a tag, an abbreviation."""
    if _FULL.fullmatch(word):
        return Rev(word, word)
    if word == "HEAD":
        word, names = default_branch(register), [register.head]
    else:
        names = [RefName(f"{prefix}{word}") for prefix in ("refs/heads/", "refs/tags/", "refs/")]
    for name in names:
        if (ref := register.refs.get(name)) is not None:
            return Rev(word, ref.peeled or ref.oid)
    return Rev(word, word if _SHORT.fullmatch(word) else "")


def place_of(register: Register, text: str) -> tuple[Rev, str]:
    word, _, path = text.partition(":")
    return rev_of(register, word or "HEAD"), path.strip("/")


def guess(register: Register, text: str) -> tuple[str, str]:
    """(rev, path) of ``main/src/pkt.py``, as other servers write it."""
    parts = text.strip("/").split("/")
    for count in range(1, min(len(parts), 20) + 1):
        if rev_of(register, word := "/".join(parts[:count])).oid:
            return word, "/".join(parts[count:])
    return parts[0], "/".join(parts[1:])


def default_branch(register: Register) -> str:
    return register.head.removeprefix("refs/heads/")


def branches(register: Register) -> list[str]:
    """The default branch, then the first by name. Kept, because a repository may have 100,000 refs."""
    key = register.repository, register.position
    if key not in _menus:
        others = (name for name in register.refs if name.startswith("refs/heads/") and name != register.head)
        names = [*([register.head] if register.head in register.refs else []), *heapq.nsmallest(MENU_MAX, others)]
        _menus[key] = [name.removeprefix("refs/heads/") for name in names]
    return _menus[key]

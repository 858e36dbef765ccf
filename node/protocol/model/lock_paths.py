"""Finds locks on other spellings of a path (L10).

Windows and macOS ignore capitals in file names, and macOS also ignores how an accent is encoded.
git-lfs sends a path as the user has typed it.
"""

from collections.abc import Collection, Iterable
from unicodedata import normalize


def other_spelling(path: str, locked: Iterable[str], distinct: Collection[str]) -> str | None:
    """Returns a locked path that may name the same file as ``path``.
    The paths in ``distinct`` are known to name other files."""
    wanted = folded(path)
    alike = (each for each in locked if folded(each) == wanted)
    return min((each for each in alike if each != path and each not in distinct), default=None)


def folded(path: str) -> str:
    """Returns the form that all spellings of a path share."""
    return normalize("NFC", path).lower()

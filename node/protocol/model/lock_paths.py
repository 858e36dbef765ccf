"""Finds locks on other spellings of a path (L10).

Windows and macOS ignore capitals in file names, and macOS also ignores how an accent is encoded.
git-lfs sends a path as the user has typed it.
"""

from collections.abc import Collection, Iterable
from unicodedata import normalize


def other_spelling(path: str, locked: Iterable[str], distinct: Collection[str]) -> str | None:
    """Returns a locked path that may name the same file as ``path``.
    The paths in ``distinct`` are known to name other files."""
    folded = _folded(path)
    alike = (each for each in locked if _folded(each) == folded)
    return min((each for each in alike if each != path and each not in distinct), default=None)


def _folded(path: str) -> str:
    return normalize("NFC", path).lower()

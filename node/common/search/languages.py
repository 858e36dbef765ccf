"""Turns the name of a language into an expression for its file names, from Pygments's table."""

import difflib
import re
from functools import cache

lazy from pygments.lexers import get_all_lexers

from node.common.search.patterns import from_glob
from node.common.search.query import InvalidQuery

_MORE_NAMES = {
    "C++": ("*.h", "*.inl", "*.ipp"),
    "Docker": ("Dockerfile.*", "*.Dockerfile", "*.dockerfile", "Containerfile"),
    "JavaScript": ("*.jsx",),
    "TypeScript": ("*.tsx", "*.mts", "*.cts"),
}
"""Files that GitHub counts for a language, and Pygments does not."""


def paths_of(language: str) -> str:
    """Raises ``InvalidQuery``."""
    known = _globs()
    globs = known.get(language.lower())
    if globs is None:
        similar = difflib.get_close_matches(language.lower(), known, n=1, cutoff=0.75)
        advice = f"Did you mean {similar[0]}?" if similar else "Use path:*.EXTENSION instead."
        raise InvalidQuery(f"The language {language} is unknown. {advice}")
    return f"(?:^|/)(?:{'|'.join(map(_expression, globs))})$"


@cache
def _globs() -> dict[str, tuple[str, ...]]:
    """The file names of each language, by its name and its aliases in lower case."""
    return {
        alias.lower(): (*globs, *_MORE_NAMES.get(name, ()))
        for name, aliases, globs, _ in get_all_lexers(plugins=False)
        for alias in (name, *aliases)
        if globs
    }


def _expression(glob: str) -> str:
    """Pygments's globs may have classes, such as ``*.php[345]``."""
    parts = re.split(r"(\[[^\]]+\])", glob)
    return "".join(part if part.startswith("[") else from_glob(part) for part in parts)

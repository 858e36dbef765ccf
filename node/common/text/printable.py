"""Escapes characters that would control a terminal, reorder its text, or be invisible in it."""

from unicodedata import category

_ESCAPED = frozenset(("Cc", "Cf", "Cs", "Zl", "Zp"))
_JOINERS = "\u200c\u200d"
"""Persian, Indic scripts and emoji need these format characters."""


def printable(text: str, keep: str = "") -> str:
    """Escapes unprintable characters as Python does (``\\x1b``, ``\\u202e``), except those in
    ``keep``."""
    if text.isprintable():
        return text
    keep += _JOINERS
    return "".join(
        ascii(each)[1:-1] if category(each) in _ESCAPED and each not in keep else each
        for each in text
    )


def printable_lines(text: str) -> str:
    """Like ``printable``, but keeps line feeds and tabs."""
    return printable(text, "\n\t")

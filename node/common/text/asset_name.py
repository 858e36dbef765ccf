"""The name under which a release stores a file."""

import re
from unicodedata import category

NAME_LENGTH_MAX = 255

_BLANK_LETTERS = "\u115f\u1160\u3164\uffa0"
"""The fillers of Hangul, which are displayed as spaces."""
_JOINERS = "\u200c\u200d"
"""These invisible characters are part of the spelling in Persian and in Indic scripts.
They never follow an ASCII character."""


def asset_name(given: str) -> str:
    """Keeps the letters, marks and digits of any script, and replaces other characters with dots,
    as GitHub does. The result is safe as the name of a local file, and in a URL or a header once it
    is percent-encoded. It may be empty or too long."""
    marked = "."
    for char in given:
        # A mark needs a base.
        is_kept = char in "_+@-" or category(char)[0] in ("LN" if marked[-1] == "." else "LMN")
        is_kept |= char in _JOINERS and not marked[-1].isascii()
        marked += char if is_kept and char not in _BLANK_LETTERS else "."
    return re.sub(r"\.+", ".", marked).strip(".")

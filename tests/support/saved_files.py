"""Random texts in the forms in which editors save them. It imports nothing of the product."""

from itertools import product
from typing import NamedTuple

_CODE = ("", "", "x = 1", "\tindented", "  trailing  ", "```", "<b>&amp;</b>", "--> @bob #1", "}")
_UNICODE = ("Grüße", "日本語", "\u0a41\u4100 and \u0d0a", "🙂")
_WORDS = {
    "latin-1": ("Grüße aus München, für die schöne Straße", "Il a été très déçu à Noël"),
    "cp1251": ("Это обычный текст на русском языке", "Проверка кодировки файла"),
    "cp932": ("これは日本語のテキストです", "ソースの表示を確認します"),
}
_MARKED = ("utf-8", "utf-16-le", "utf-16-be", "utf-32-le")


class Form(NamedTuple):
    codec: str
    has_mark: bool
    end: str
    has_last_end: bool

    def __str__(self):
        return "-".join(map(ascii, self))

    @property
    def words(self):
        return _WORDS.get(self.codec, _UNICODE)

    def saved(self, lines, *, needs_end=False):
        """An empty last line exists only with its end."""
        text = "".join(line + self.end for line in lines)
        if lines and lines[-1] and not (self.has_last_end or needs_end):
            text = text.removesuffix(self.end)
        return ("\ufeff" * self.has_mark + text).encode(self.codec)

    def after(self, lines, edits):
        """If the last line is removed, the one before it keeps its end."""
        result = [(line, "kept") for line in lines]
        result[-1] = lines[-1], "last"
        for first, last, new in sorted(edits, reverse=True):
            role = "last" if last == len(lines) else "kept"
            result[first - 1 : last] = [(line, role) for line in new]
        needs_end = bool(result) and result[-1][1] == "kept"
        return self.saved([line for line, _ in result], needs_end=needs_end)


FORMS = [
    Form(codec, has_mark, end, has_last_end)
    for codec, has_mark in (
        *((codec, True) for codec in _MARKED),
        *((codec, False) for codec in ("utf-8", *_WORDS)),
    )
    for end, has_last_end in product(("\n", "\r\n"), (True, False))
]


def random_lines(chance, form):
    """The file has enough words to tell its encoding, and its last line occurs only once."""
    lines = [*form.words, *chance.choices(_CODE, k=chance.randrange(8))]
    chance.shuffle(lines)
    return [*lines, "the end"]


def random_edits(chance, form, lines):
    """Returns the first line, the last line and the new lines of edits that do not overlap."""
    edits = []
    first = chance.randint(1, 3)
    while first <= len(lines):
        last = min(first + chance.randrange(4), len(lines))
        kept = [each for each in lines[first - 1 : last] if each != "the end"]
        new = chance.choices([*_CODE, *form.words, *kept], k=chance.randrange(4))
        edits.append((first, last, new))
        first = last + chance.randint(1, 4)
    return edits

"""Highlights the changed part of a diff line: everything except the unchanged words at its start
and end."""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby, repeat, takewhile
from operator import itemgetter

from markupsafe import Markup

from node.service.workers.charsets import revealed, visible
from node.service.workers.html.highlighting import Tokens, line_html

LENGTH_MAX = 400
GUESS_LENGTH_MIN = 10
"""Lines that may not belong together must have this many characters in common, and half of all."""

_REPLACED = re.compile(r"(-+)(\+*)")
_WORD = re.compile(r"\w+|.", re.DOTALL)


def marked(signs: str, texts: Sequence[str], syntax: Sequence[Tokens] = ()) -> list[Markup]:
    """Renders diff lines as HTML. If a change removes and adds the same number of lines, the lines
    are compared pairwise. Otherwise they are paired from both ends, while they are much alike.

    ``syntax`` has the tokens of each line. They are used only if they spell that line, because the
    user must see the real text.
    """
    texts = list(map(revealed, texts))
    changed = [range(0)] * len(texts)
    for run in _REPLACED.finditer(signs):
        for old, new, spans in _pairs(texts, range(*run.span(1)), range(*run.span(2))):
            changed[old], changed[new] = spans
    return list(map(_line, map(visible, texts), syntax or repeat([]), changed, strict=False))


def _pairs(
    texts: Sequence[str], removed: range, added: range
) -> Iterator[tuple[int, int, list[range]]]:
    """Yields an old line, the new line that seems to be its edit, and where they differ."""
    if len(removed) == len(added):
        for old, new in zip(removed, added, strict=True):
            if spans := _pair(texts[old], texts[new]):
                yield old, new, spans
        return
    for _ in ("from the top", "from the bottom"):
        while removed and added:
            spans = _pair(texts[removed[0]], texts[added[0]], is_guess=True)
            if spans is None:
                break
            yield removed[0], added[0], spans
            removed = removed[1:]
            added = added[1:]
        removed = removed[::-1]
        added = added[::-1]


def _line(text: str, tokens: Tokens, changed: range) -> Markup:
    if "".join(value for _, value in tokens) != text:
        tokens = [("", text)]
    if not changed:
        return line_html(tokens)
    # Cutting takes time for each token, and most neighbours have the same colour.
    tokens = [
        (name, "".join(map(itemgetter(1), run))) for name, run in groupby(tokens, itemgetter(0))
    ]
    parts = (0, changed.start), (changed.start, changed.stop), (changed.stop, len(text))
    before, within, after = (line_html(_between(tokens, *part)) for part in parts)
    return Markup(f"{before}<mark>{within}</mark>{after}")


def _between(tokens: Tokens, start: int, stop: int) -> Tokens:
    """Cuts the tokens to the characters between two offsets of their line."""
    offsets = accumulate((len(value) for _, value in tokens), initial=0)
    return [
        (name, value[max(start - at, 0) : max(stop - at, 0)])
        for (name, value), at in zip(tokens, offsets, strict=False)
    ]


def _pair(*texts: str, is_guess: bool = False) -> list[range] | None:
    """Returns where two lines differ, as offsets in their visible text, unless they are too long or
    have little in common."""
    longest = max(len(text) for text in texts)
    if longest > LENGTH_MAX:
        return None
    sides = [_WORD.findall(text) for text in texts]
    begin = _common(*sides)
    before = "".join(begin)
    after = "".join(_common(*(side[len(begin) :][::-1] for side in sides))[::-1])
    length = longest - len(before) + len(before.lstrip())
    needed = max(length / 2, GUESS_LENGTH_MIN) if is_guess else length / 4
    if len((before + after).strip()) < needed:
        return None
    return [range(len(visible(before)), len(visible(text)) - len(visible(after))) for text in texts]


def _common(one: list[str], other: list[str]) -> list[str]:
    return [
        word
        for word, _ in takewhile(lambda pair: pair[0] == pair[1], zip(one, other, strict=False))
    ]

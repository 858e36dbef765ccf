"""Highlights the changed part of a diff line: everything except the unchanged words at its start and end."""

import re
from collections.abc import Sequence
from itertools import takewhile

from markupsafe import Markup, escape

from node.workers.charsets import visible

LENGTH_MAX = 400

_REPLACED = re.compile(r"(-+)(\+*)")
_WORD = re.compile(r"\w+|.", re.DOTALL)


def marked(signs: str, texts: Sequence[str]) -> list[Markup]:
    """Renders diff lines as HTML. If a change removes and adds the same number of lines, the lines are compared pairwise."""
    lines = [escape(visible(text)) for text in texts]
    for run in _REPLACED.finditer(signs):
        for old, new in zip(range(*run.span(1)), range(*run.span(2)), strict=True) if len(run[1]) == len(run[2]) else ():
            lines[old], lines[new] = _pair(texts[old], texts[new]) or (lines[old], lines[new])
    return lines


def _pair(*texts: str) -> list[Markup] | None:
    """Highlights the difference between two lines. Returns ``None`` if they are too long or have too little in common."""
    if (longest := max(len(text) for text in texts)) > LENGTH_MAX:
        return None
    sides = [_WORD.findall(text) for text in texts]
    begin = _common(*sides)
    before, after = "".join(begin), "".join(_common(*(side[len(begin) :][::-1] for side in sides))[::-1])
    if len((before + after).strip()) < (longest - len(before) + len(before.lstrip())) / 4:
        return None
    middles = (text[len(before) : len(text) - len(after)] for text in texts)
    return [
        Markup("{}<mark>{}</mark>{}" if middle else "{}{}{}").format(*map(visible, (before, middle, after)))
        for middle in middles
    ]


def _common(one: list[str], other: list[str]) -> list[str]:
    return [word for word, _ in takewhile(lambda pair: pair[0] == pair[1], zip(one, other, strict=False))]

"""Keeps the layout of a template's source out of the page.

Indentation is dropped, and so is a line break directly after a start tag, or before an end tag or a
table's cell. Any other line break separates words, as it does in HTML. An element can therefore
span several lines without gaining a space: a link's underline ends with its text, and an empty cell
matches ``:empty``.

This happens once, when a template is compiled. The values that it prints are not changed, so the
lines of a ``pre`` element must come from a value.
"""

import re
from collections.abc import Iterator
from typing import override

from jinja2.ext import Extension
from jinja2.lexer import TOKEN_DATA, Token, TokenStream

_INDENTATION = re.compile(r"^ +", re.MULTILINE)
_ENDS_WITH_START_TAG = re.compile(r"<(?!(?:br|hr|img|input|link|meta)\b)\w[^<>]*>\Z")


class LineBreaks(Extension):
    @override
    def preprocess(self, source: str, name: str | None, filename: str | None = None) -> str:
        return _INDENTATION.sub("", source)

    @override
    def filter_stream(self, stream: TokenStream) -> Iterator[Token]:
        # This is the source so far, with a question mark for each of Jinja's own tokens.
        html = ""
        for token in stream:
            if token.type != TOKEN_DATA:
                html += "?"
                yield token
                continue
            text, *lines = token.value.split("\n")
            for line in lines:
                text += _separator(html + text, line) + line
            html += text
            yield Token(token.lineno, TOKEN_DATA, text)


def _separator(before: str, after: str) -> str:
    """Returns what a line break becomes."""
    if after.startswith(("</", "<td")):
        return ""
    if _ENDS_WITH_START_TAG.match(before, before.rfind("<")):
        return ""
    return "\n" if before.endswith(">") else " "

"""The job that renders the texts of a pull request, and its result."""

import re
from base64 import b64decode, b64encode
from itertools import batched
from typing import ClassVar

import msgspec
from markupsafe import Markup

from node.service.workers.charsets import revealed, visible
from node.service.workers.html.references import Autolinks
from node.service.workers.jobs import Job, Result

_BLOCK = Markup('<!--suggestion {}--><pre tabindex="0"><code>{}</code></pre><!--/suggestion-->')
_BLOCKS = re.compile(r"<!--suggestion ([A-Za-z0-9+/=]*)-->(.*?)<!--/suggestion-->", re.DOTALL)


class CommentsResult(Result):
    texts: dict[int, str] = msgspec.field(default_factory=dict)
    """The HTML of each text for which there was time and room."""


class CommentsJob(Job[CommentsResult], frozen=True, kw_only=True):
    result_type: ClassVar = CommentsResult
    repository: str
    root: str
    texts: tuple[tuple[int, str], ...]
    autolinks: Autolinks = ()

    def too_large(self) -> CommentsResult:
        return CommentsResult(cache_s=0)


def suggestion_html(text: str) -> Markup:
    """Shows a suggestion as code. A comment on lines replaces that with a diff, so the exact text
    comes along. The sanitizer removes comments, so no text can imitate one."""
    return _BLOCK.format(b64encode(text.encode()).decode(), visible(revealed(text)))


def split_at_suggestions(html: Markup) -> list[tuple[Markup, str | None]]:
    """Returns the parts of a rendered text. Each suggestion's part comes with its text."""
    first, *rest = _BLOCKS.split(str(html))
    parts: list[tuple[Markup, str | None]] = [(Markup(first), None)]
    for encoded, block, after in batched(rest, 3, strict=True):
        parts += [(Markup(block), b64decode(encoded).decode()), (Markup(after), None)]
    return parts

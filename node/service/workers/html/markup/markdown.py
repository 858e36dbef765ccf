"""Converts GitHub Flavored Markdown to HTML, which is not sanitized yet."""

import re
from typing import Any

from markdown_it import MarkdownIt
from markdown_it.rules_core import StateCore
from markdown_it.token import Token
from mdit_py_plugins.gfm import gfm_plugin
from rich.emoji import Emoji

from node.records.pulls.references import escape_raw_text_tags
from node.service.workers.html.highlighting import fenced
from node.service.workers.html.markup.site_generators import site_generators_plugin

SUGGESTIONS_MAX = 10
"""How many suggestions one comment can have."""

_LANGUAGE = re.compile(r"[^{},:]+")
_EMOJI = re.compile(r"(?<!\w):[a-z0-9_+-]{1,40}:(?!\w)")


def to_html(text: str) -> str:
    return str(_MARKDOWN.render(text))


def comment_to_html(text: str) -> tuple[list[str], list[str]]:
    """Returns the HTML before, between and after a comment's suggestions, and the text of each.
    A block in a quotation or a list is only code. As on GitHub, a comment keeps its line breaks."""
    environment: dict[str, Any] = {}
    parts: list[list[Token]] = [[]]
    suggestions: list[str] = []
    for token in _COMMENTS.parse(text, environment):
        is_block = token.type == "fence" and token.level == 0
        if is_block and token.info.strip() == "suggestion" and len(suggestions) < SUGGESTIONS_MAX:
            suggestions.append(token.content)
            parts.append([])
        else:
            parts[-1].append(token)
    html = (_COMMENTS.renderer.render(part, _COMMENTS.options, environment) for part in parts)
    return list(map(escape_raw_text_tags, html)), suggestions


def _highlighted(code: str, label: str, attributes: str) -> str:
    """Finds the language in a label such as ``js{4}``, ``rust,ignore`` or ``{python}``."""
    language = _LANGUAGE.search(label)
    return fenced(code, language[0], attributes) if language else ""


def _replace_emoji(state: StateCore) -> None:
    for block in state.tokens:
        for token in block.children or ():
            if token.type == "text":
                token.content = _EMOJI.sub(lambda found: Emoji.replace(found[0]), token.content)


def _parser(*, breaks: bool) -> MarkdownIt:
    parser = MarkdownIt("commonmark", {"highlight": _highlighted, "breaks": breaks}).use(gfm_plugin)
    parser.core.ruler.push("emoji", _replace_emoji)
    return parser


_MARKDOWN = _parser(breaks=False).use(site_generators_plugin)
_COMMENTS = _parser(breaks=True)

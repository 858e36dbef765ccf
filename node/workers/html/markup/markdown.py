"""Converts GitHub Flavored Markdown to HTML, which is not sanitized yet."""

import re

from markdown_it import MarkdownIt
from markdown_it.rules_core import StateCore
from mdit_py_plugins.gfm import gfm_plugin
from rich.emoji import Emoji

from node.workers.html.highlighting import fenced

_FRONT_MATTER = re.compile(r"\A---\n(?=[\w-]+:)(.*?\n)---\n", re.DOTALL)
_EMOJI = re.compile(r"(?<!\w):[a-z0-9_+-]{1,40}:(?!\w)")


def to_html(text: str) -> str:
    return str(_MARKDOWN.render(_FRONT_MATTER.sub(r"~~~~~~yaml\n\1~~~~~~\n", text)))


def _replace_emoji(state: StateCore) -> None:
    for block in state.tokens:
        for token in block.children or ():
            if token.type == "text":
                token.content = _EMOJI.sub(lambda found: Emoji.replace(found[0]), token.content)


_MARKDOWN = MarkdownIt("commonmark", {"highlight": fenced}).use(gfm_plugin)
_MARKDOWN.core.ruler.push("emoji", _replace_emoji)

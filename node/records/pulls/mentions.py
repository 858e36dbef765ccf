"""Finds the names and the pull requests that a description or a comment mentions.

The text is parsed as the pages parse it. That happens in the node's own process, so the parser has
a budget of steps. Every node counts the same steps, and so finds the same names.
"""

import re
from collections.abc import Iterable
from functools import cache
from html import unescape
from typing import Any

lazy from markdown_it import MarkdownIt
lazy from markdown_it.rules_block import StateBlock
lazy from markdown_it.rules_core import StateCore
lazy from markdown_it.rules_inline import StateInline
lazy from mdit_py_plugins.gfm import gfm_plugin

from node.records.pulls.references import REFERENCE, escape_raw_text_tags, prose_in

MENTIONS_MAX = 50
"""How many names one text can mention."""
STEPS_MAX = 5000
"""A step is a line outside a code block, an element, or a character that may begin an element."""

_DELIMITERS = re.compile("[*_~]+")
_NUMBER = re.compile(r"(?:#|/pull/)([1-9][0-9]{0,9})")
_ADDRESS = re.compile(r"/([\w.-]{1,64}/[\w.-]{1,100})/pull/([1-9][0-9]{0,9})\b", re.ASCII)


def mentioned_names(text: str) -> tuple[str, ...]:
    return all_mentioned_names(text)[:MENTIONS_MAX]


def all_mentioned_names(text: str) -> tuple[str, ...]:
    """Returns the distinct names, in lower case and without the ``@``.
    A name may be of the form ``owner/team``, and need not exist.

    Code, links, HTML comments and quotations mention nobody. A text that exceeds ``STEPS_MAX`` is
    read as plain text, because a missed mention is worse than a needless one.
    """
    if "@" not in text:
        return ()
    names = dict.fromkeys(
        found["name"].lower()
        for part in _own_words(text, "@")
        for found in REFERENCE.finditer(part)
        if found["name"]
    )
    return tuple(names)


def mentioned_pulls(text: str) -> set[tuple[str, int]]:
    """Returns the repository and the number of each ``#12``, ``acme/web#12``, and address of a pull
    request. The repository is empty for the text's own."""
    found = {(name.lower(), int(number)) for name, number in _ADDRESS.findall(text)}
    for part in _own_words(text, "#"):
        for each in REFERENCE.finditer(part):
            if each["number"] or each["pull"]:
                name, _, number = each[0].partition("#")
                found.add((name.lower(), int(number)))
    return found


def possible_pulls(text: str) -> frozenset[int]:
    """Returns at least the numbers of ``mentioned_pulls``, without parsing the text."""
    return frozenset(map(int, _NUMBER.findall(text)))


def _own_words(text: str, sign: str) -> Iterable[str]:
    try:
        html = escape_raw_text_tags(_parser().render(text, {"budget": _Budget()}))
    except _TooComplex:
        return [text]
    parts = (html[each.start : each.end] for each in prose_in(html) if not each.is_quoted)
    return (unescape(part) for part in parts if sign in part)


class _TooComplex(Exception):
    pass


class _Budget(list[Any]):
    """Counts the parser's steps.
    It also serves as the list of blocks, because one short table can have thousands of cells."""

    steps = 0

    def spend(self, steps: int = 1) -> None:
        self.steps += steps
        if self.steps > STEPS_MAX:
            raise _TooComplex

    def append(self, token: Any) -> None:
        self.spend()
        super().append(token)


@cache
def _parser() -> MarkdownIt:
    """Returns a parser with rules that match nothing, and only count.
    It is built on first use, so that it does not delay a node's start."""
    parser = MarkdownIt("commonmark").use(gfm_plugin)
    parser.core.ruler.before("block", "budget", _count_blocks)
    first = parser.block.ruler.get_all_rules()[0]
    within = ["paragraph", "reference", "blockquote", "list"]
    parser.block.ruler.before(first, "budget", _count_line, {"alt": within})
    first = parser.inline.ruler.get_all_rules()[0]
    parser.inline.ruler.before(first, "budget", _count_inline)
    return parser


def _count_blocks(state: StateCore) -> None:
    state.tokens = state.env["budget"]


def _count_line(state: StateBlock, *_: object) -> bool:
    state.env["budget"].spend()
    return False


def _count_inline(state: StateInline, _: bool) -> bool:
    """Each character of a run such as ``***`` becomes an element."""
    run = _DELIMITERS.match(state.src, state.pos)
    state.env["budget"].spend(len(run[0]) if run else 1)
    return False

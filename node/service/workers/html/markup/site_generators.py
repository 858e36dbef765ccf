"""The additions to Markdown that site generators put into a new project.

Read as ordinary Markdown, a comment in front matter would be a heading, and code would run together
into a paragraph. Nothing is evaluated, so variables and components stay text.
"""

import re
from collections.abc import Sequence
from html import escape

from markdown_it import MarkdownIt
from markdown_it.rules_block import StateBlock
from markdown_it.token import Token
from mdit_py_plugins.container import container_plugin

# A document may also begin with a horizontal rule, so YAML needs a key, or only comments.
_YAML_START = r"""(?=(?:#.*\n| *\n)*+["']?\w[\w.-]*["']? *:|(?:#.*\n)*+---)"""
_LINES = r"(?:.*\n)*?"
_FRONT_MATTER = {
    "yaml": re.compile(rf"--- *\n{_YAML_START}({_LINES})(?:---|\.\.\.) *$", re.MULTILINE),
    "toml": re.compile(rf"\+\+\+ *\n({_LINES})\+\+\+ *$", re.MULTILINE),
    "json": re.compile(rf'(\{{\n\s*"{_LINES}\}}) *$', re.MULTILINE),
}
_HIGHLIGHT = re.compile(r"\{%-? *highlight +([\w+#-]+)[^%]*%\}")
_END_HIGHLIGHT = re.compile(r"\{%-? *endhighlight *-?%\}")
_CALLOUT = re.compile(r" *(note|tip|info|important|caution|warning|danger|details)($|[ \[].*)")


def site_generators_plugin(markdown: MarkdownIt) -> None:
    rules = markdown.block.ruler
    rules.before("table", "front_matter", _front_matter)
    rules.before("fence", "highlight", _highlight, {"alt": ["paragraph"]})
    container_plugin(markdown, "callout", validate=_is_callout, render=_callout)


def _front_matter(state: StateBlock, start: int, end: int, silent: bool) -> bool:
    """Shows the metadata at the top of a document as code."""
    if start:
        return False
    for language, pattern in _FRONT_MATTER.items():
        if found := pattern.match(state.src):
            _add_code(state, language, found[1])
            state.line = found[0].count("\n") + 1
            return True
    return False


def _highlight(state: StateBlock, start: int, end: int, silent: bool) -> bool:
    """Shows Jekyll's ``{% highlight ruby %}`` block as code."""

    def line(number: int) -> str:
        return state.src[state.bMarks[number] : state.eMarks[number]].strip()

    opening = _HIGHLIGHT.fullmatch(line(start))
    if not opening:
        return False
    last = next((n for n in range(start, end) if _END_HIGHLIGHT.fullmatch(line(n))), None)
    if last is None:
        return False
    if not silent:
        _add_code(state, opening[1], state.getLines(start + 1, last, state.sCount[start], True))
        state.line = last + 1
    return True


def _add_code(state: StateBlock, language: str, code: str) -> None:
    if code.strip():
        token = state.push("fence", "code", 0)
        token.info = language
        token.content = code.removesuffix("\n") + "\n"


def _is_callout(parameters: str, *_: object) -> bool:
    return _CALLOUT.match(parameters) is not None


def _callout(renderer: object, tokens: Sequence[Token], index: int, *_: object) -> str:
    """Renders the start or the end of a ``:::tip`` block of Docusaurus or VitePress."""
    opening = _CALLOUT.match(tokens[index].info)
    if not opening:
        return "</div>\n"
    kind = opening[1].capitalize()
    own_title = opening[2].strip(" []")
    title = f"{kind}: {own_title}" if own_title else kind
    return f'<div class="admonition"><p class="admonition-title">{escape(title)}</p>\n'

"""Converts reStructuredText to HTML, which is not sanitized yet.
A document cannot include files or URLs."""

from html import escape
from typing import override

from docutils import nodes
from docutils.core import publish_parts
from docutils.writers.html5_polyglot import HTMLTranslator, Writer

from node.service.workers.html.highlighting import fenced

_SETTINGS = {
    "_disable_config": True,
    "file_insertion_enabled": False,
    "stylesheet_path": [],
    "warning_stream": False,
    "halt_level": 5,
    "traceback": True,
    "doctitle_xform": False,
    "docinfo_xform": False,
    "initial_header_level": 1,
    "toc_backlinks": False,
    "syntax_highlight": "none",
    "math_output": "LaTeX",
    "line_length_limit": 1024**2,
}


def to_html(text: str) -> str:
    writer = Writer()
    writer.translator_class = _Translator
    return str(publish_parts(text, writer=writer, settings_overrides=_SETTINGS)["body"])


class _Translator(HTMLTranslator):
    """Emits the same HTML elements as the Markdown converter, so that one stylesheet works for both
    formats."""

    @override
    def visit_image(self, node: nodes.image) -> None:
        """Overridden because the base method reads a local file for ``:loading: embed``, even if
        file insertion is off."""
        options = {name: node[name] for name in ("alt", "width", "height") if name in node}
        self.body.append(self.emptytag(node, "img", "", src=node["uri"], **options))
        raise nodes.SkipNode

    @override
    def visit_literal(self, node: nodes.literal) -> None:
        self.body.append(f"<code>{escape(node.astext())}</code>")
        raise nodes.SkipNode

    @override
    def visit_literal_block(self, node: nodes.literal_block) -> None:
        text = "".join(child.astext() for child in node.children)
        language = next((name for name in node["classes"] if name != "code"), "text")
        code = fenced(text + "\n", language, "") or escape(text)
        self.body.append(f"{self.starttag(node, 'pre', '')}<code>{code}</code></pre>\n")
        raise nodes.SkipNode

    @override
    def visit_problematic(self, node: nodes.problematic) -> None:
        """Shows the text of an unknown role, such as Sphinx's ``:class:``, as code."""
        role, _, text = node.astext().partition(":`")
        self.body.append(f"<code>{escape(text.removesuffix('`'))}</code>" if text else escape(role))
        raise nodes.SkipNode

    @override
    def visit_system_message(self, node: nodes.system_message) -> None:
        """Shows the source of an unknown or disabled directive, without the error message."""
        for source in node.findall(nodes.literal_block):
            if node["level"] > 2 or source.astext().startswith(".."):
                self.body.append(f"<pre>{escape(source.astext())}</pre>\n")
        raise nodes.SkipNode

    @override
    def visit_section(self, node: nodes.section) -> None:
        if "system-messages" in node["classes"]:
            raise nodes.SkipNode
        super().visit_section(node)

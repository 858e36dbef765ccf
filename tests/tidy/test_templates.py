"""Checks what neither mypy nor the formatter sees in the HTML templates."""

from pathlib import Path

import pytest
from jinja2 import Environment, nodes

from api.web.page_request import PageRequest
from node.service.workers.html.formatting import environment

ROOT = Path(__file__).parents[2]
TEMPLATES = [path for top in ("api", "node") for path in (ROOT / top).rglob("templates/*.html")]
COLUMNS_MAX = 100
SERVICES = {"service", "workers", "sampler", "request"}


def forbidden_attributes(source):
    """Returns the services that a template uses, and the attributes that a request lacks."""
    return [
        each.attr
        for each in Environment().parse(source).find_all(nodes.Getattr)
        if each.node == nodes.Name("req", "load")
        if each.attr in SERVICES or not hasattr(PageRequest, each.attr)
    ]


def test_templates_get_values_and_call_no_service():
    assert forbidden_attributes("{{ req.service.hooks.all(req.rot) }}") == ["service", "rot"]
    assert TEMPLATES
    for path in TEMPLATES:
        assert forbidden_attributes(path.read_text()) == [], path


def test_no_line_of_a_template_is_too_long():
    too_long = [
        f"{path.name}:{number}"
        for path in TEMPLATES
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if len(line) > COLUMNS_MAX
    ]
    assert too_long == []


@pytest.mark.parametrize(
    ("source", "html"),
    [
        ('<a id="{{ 1 }}"\n   hidden>\n  two\n  words\n</a>', '<a id="1" hidden>two words</a>'),
        ("<td>\n  {% if false %}\n    text\n  {% endif %}\n</td>", "<td></td>"),
        ("<b>{{ 1 }}\n  of</b>\n  <input>\n  text", "<b>1 of</b>\n<input>\ntext"),
        ("  <pre>{{ code }}</pre>", "<pre>  a\n  b\n</pre>"),
    ],
)
def test_the_layout_of_a_template_does_not_reach_the_page(source, html):
    assert environment().from_string(source).render(code="  a\n  b\n") == html

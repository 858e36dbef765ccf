"""Finds and expands the links in the answers of GitHub's API."""

import re
from urllib.parse import quote

from tests.support.in_process.site import HOST

SITE = f"http://{HOST}"


def links_in(value, field=""):
    """Yields the field's name and the URL of every link, with ``_url`` removed from the name."""
    if isinstance(value, dict):
        for key, each in value.items():
            yield from links_in(each, key.removesuffix("_url"))
    elif isinstance(value, list):
        for each in value:
            yield from links_in(each, field)
    elif isinstance(value, str) and value.startswith(SITE):
        yield field, value


def expanded(template, values):
    """Expands the forms of RFC 6570 that GitHub uses.
    A variable without a value expands to nothing."""

    def expand(found):
        operator = found[1]
        value = values.get(found[2])
        return (
            ""
            if value is None
            else operator.strip("+") + quote(value, safe={"+": "/", "?": "="}.get(operator, ""))
        )

    return re.sub(r"\{([+/?]?)([\w,]+)\}", expand, template)

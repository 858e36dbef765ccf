"""Makes a document's HTML safe to show. ``nh3`` runs last and filters every tag and attribute.

Relative links and images resolve within the repository, and a broken link becomes text. An image
from another server becomes a link, so that the other server does not learn who reads the page.
"""

import re
from html import escape
from html.parser import HTMLParser

import nh3
from markupsafe import Markup

from node.common.text.anchors import Anchors
from node.service.workers.charsets import visible
from node.service.workers.html.markup.targets import Resolver, anchor
from node.service.workers.links import ID_PREFIX

_TAGS = """a abbr b blockquote br caption cite code dd del details div dl dt em figcaption figure
h2 h3 h4 h5 h6 hr i img ins kbd li mark ol p pre q rp rt ruby s samp small span strong sub summary
sup table tbody td tfoot th thead tr ul var"""
TAGS = frozenset(_TAGS.split())
HEADINGS = {f"h{level}": f"h{min(level + 1, 6)}" for level in range(1, 7)}
"""Headings move down one level, because the page has its own ``h1``."""

_RENAMED = (
    HEADINGS
    | {"tt": "code", "strike": "s"}
    | dict.fromkeys(("section", "aside", "nav", "center"), "div")
)
_CLEANER = nh3.Cleaner(
    tags=set(TAGS),
    clean_content_tags={"script", "style"},
    attributes={
        "*": {"id", "title", "align", "dir"},
        "a": {"href"},
        "img": {"src", "alt", "width", "height"},
    }
    | {
        "ol": {"start"},
        "details": {"open"},
        "td": {"colspan", "rowspan"},
        "th": {"colspan", "rowspan"},
    }
    | {heading: {"aria-level"} for heading in HEADINGS.values()},
    set_tag_attribute_values={
        "pre": {"tabindex": "0"},
        "table": {"tabindex": "0"},
        "img": {"loading": "lazy"},
    },
    allowed_classes={
        "span": {"k", "s", "c"},
        "div": {"markdown-alert", "admonition"},
        "p": {"markdown-alert-title", "admonition-title", "topic-title"},
    },
    id_prefix=ID_PREFIX,
    url_schemes={"http", "https", "mailto"},
    link_rel="nofollow noreferrer",
)
_ATTRIBUTE = re.compile("[a-z-]+")
_URL = re.compile(r"(https?://[^\s<>\"\[\]\\|]*[^\s<>\"\[\]\\|.,:;!?')])")
_BETWEEN_MARKS = re.compile("[^\u061c\u200e\u200f]+")
"""Matches the text between Unicode direction marks.
These harmless marks are kept, because right-to-left text needs them."""


def sanitized(html: str, targets: Resolver) -> Markup:
    rewriter = _Rewriter(targets)
    rewriter.feed(html)
    return Markup(_CLEANER.clean(rewriter.finish()))


def linkified(text: str) -> Markup:
    """Renders plain text as HTML, turning its URLs into links."""
    link = Markup('<a href="{0}" rel="nofollow noreferrer">{0}</a>')
    return Markup().join(
        link.format(part) if index % 2 else part
        for index, part in enumerate(_URL.split(visible(text)))
    )


class _Rewriter(HTMLParser):
    """Rewrites addresses and anchors. Its output is not safe yet."""

    def __init__(self, targets: Resolver) -> None:
        super().__init__()
        self._html: list[str] = []
        self._targets = targets
        self._open = {"a": 0, "code": 0, "pre": 0}
        self._heading: tuple[int, dict[str, str], list[str]] | None = None
        """The position, attributes and text of the heading that is being parsed."""
        self._links: list[tuple[int, dict[str, str]]] = []
        """The document's links. They are written last, after all anchors are known."""
        self._ids: set[str] = set()
        self._anchors = Anchors()
        self._level = 1
        """The level of the last heading.
        Screen readers get consecutive levels, even if the author skipped a level."""

    def finish(self) -> str:
        self.close()
        for at, given in self._links:
            href = given.pop("href")
            address = self._targets.address(href, ids=self._ids)
            self._html[at] = _tag(
                "a", given | ({"href": address} if address else {"title": f"Not found: {href}"})
            )
        return "".join(self._html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = {name: value or "" for name, value in attrs}
        shown = _RENAMED.get(tag, tag)
        if shown in self._open:
            self._open[shown] += 1
        for name in (given.pop("id", ""), given.get("name", "") if tag == "a" else ""):
            own = self._new_id(name)
            if own:
                if shown in TAGS and tag not in (*HEADINGS, "img") and "id" not in given:
                    given |= own
                else:
                    self._html.append(_tag("span", own) + "</span>")
        aligned = re.fullmatch(r"text-align: ?(\w+);?", given.get("style", ""))
        if aligned:
            given["align"] = aligned[1]
        if tag == "a" and "href" in given:
            self._links.append((len(self._html), given))
        elif tag in HEADINGS:
            self._heading = len(self._html), given, []
        if tag == "input" and given.get("type") == "checkbox":
            self._html.append("☑" if "checked" in given else "☐")
        else:
            self._html.append(self._image(given) if tag == "img" else _tag(shown, given))

    def handle_endtag(self, tag: str) -> None:
        shown = _RENAMED.get(tag, tag)
        if self._open.get(shown):
            self._open[shown] -= 1
        if tag in HEADINGS and self._heading is not None:
            at, given, words = self._heading
            self._heading = None
            self._level = min(int(shown[1]), self._level + 1)
            level = {} if shown == f"h{self._level}" else {"aria-level": str(self._level)}
            own = self._new_id(self._anchors.add("".join(words)))
            self._html[at] = _tag(shown, given | own | level)
        if tag != "br":  # browsers read </br> as a second line break
            self._html.append(f"</{shown}>")

    def handle_data(self, data: str) -> None:
        if self._heading is not None:
            self._heading[2].append(data)
        if self._open["code"] or self._open["pre"]:
            self._html.append(escape(visible(data)))
        else:
            self._html.append(escape(_BETWEEN_MARKS.sub(lambda found: visible(found[0]), data)))

    def _new_id(self, name: str) -> dict[str, str]:
        """Returns the ``id`` attribute for this anchor, unless the document already uses that
        id."""
        name = anchor(name)
        if not name or name in self._ids:
            return {}
        self._ids.add(name)
        return {"id": ID_PREFIX + name}

    def _image(self, given: dict[str, str]) -> str:
        source = self._targets.address(given.get("src", ""), "raw")
        alt = given.get("alt", "")
        # Show only the image's light-mode variant.
        if given.get("src", "").endswith("#gh-dark-mode-only"):
            return ""
        if source.startswith("/"):
            return _tag("img", given | {"src": source, "alt": alt})
        text = escape(visible(alt)) or "image"
        return text if self._open["a"] or not source else f'<a href="{escape(source)}">{text}</a>'


def _tag(name: str, attributes: dict[str, str]) -> str:
    return (
        f"<{name}"
        + "".join(
            f' {key}="{escape(visible(value))}"'
            for key, value in attributes.items()
            if _ATTRIBUTE.fullmatch(key)
        )
        + ">"
    )

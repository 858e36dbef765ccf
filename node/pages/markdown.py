"""Markdown as HTML that can do nothing: ``nh3`` has the last word on every tag and attribute.

Links and images lead into the repository. An image from elsewhere becomes a link, so nobody learns who reads.
"""

import posixpath
import re
from html import escape
from html.parser import HTMLParser
from urllib.parse import unquote, urlsplit

import nh3
from markdown_it import MarkdownIt
from markupsafe import Markup

from node.pages.colours import OutOfTime, fenced, in_time
from node.pages.html import visible
from node.pages.links import Links, fits

TAGS = """a b blockquote br code dd del details div dl dt em h2 h3 h4 h5 h6 hr i img ins kbd li ol p pre s span strong sub
summary sup table tbody td tfoot th thead tr ul"""
HEADINGS = {f"h{level}": f"h{min(level + 1, 6)}" for level in range(1, 7)}
"""The page has its title already."""
ANCHOR = "md-"
"""Before each id, so that no heading takes an id of the page."""

_MARKDOWN = MarkdownIt("commonmark", {"highlight": fenced}).enable(("table", "strikethrough"))
_CLEANER = nh3.Cleaner(
    tags=set(TAGS.split()),
    clean_content_tags={"script", "style"},
    attributes={"*": set(), "a": {"href"}, "img": {"src", "alt", "width", "height"}, "ol": {"start"}}
    | {heading: {"id", "aria-level"} for heading in HEADINGS.values()},
    set_tag_attribute_values={"pre": {"tabindex": "0"}, "table": {"tabindex": "0"}, "img": {"loading": "lazy"}},
    allowed_classes={"span": {"k", "s", "c"}},
    id_prefix=ANCHOR,
    url_schemes={"http", "https", "mailto"},
    link_rel="nofollow noreferrer",
)
_TASK = re.compile(r"(<li>\n?(?:<p>)?)\[([ xX])\] ")
_BARE = re.compile(r"https?://[^\s<>\"]*[^\s<>\".,:;!?')\]]")

Attributes = list[tuple[str, str | None]]


def rendered(text: str, links: Links, folder: str) -> Markup | None:
    """``folder`` has the file. ``None``: it takes too long."""
    try:
        with in_time():
            html = _MARKDOWN.render(visible(text.replace("\r\n", "\n")))
            leading = _Leading(links, folder)
            leading.feed(_TASK.sub(lambda found: f"{found[1]}{'☐' if found[2] == ' ' else '☑'} ", html))
            leading.close()
    except (OutOfTime, RecursionError, AssertionError, ValueError):  # HTMLParser refuses some declarations and numbers so
        return None
    return Markup(_CLEANER.clean("".join(leading.html)))


class _Leading(HTMLParser):
    """Writes HTML again, with addresses that lead into the repository and with ids for headings. It makes nothing safe."""

    def __init__(self, links: Links, folder: str) -> None:
        super().__init__()
        self.html: list[str] = []
        self._links = links
        self._folder = folder
        self._open = {"a": 0, "code": 0, "pre": 0}
        self._heading: tuple[int, list[str]] | None = None
        """Where its tag is, and its words."""
        self._ids: dict[str, int] = {}
        self._level = 1
        """Of the last heading, for screen readers: none is skipped, whatever size the author chose."""

    def handle_starttag(self, tag: str, attrs: Attributes) -> None:
        given = {name: value or "" for name, value in attrs}
        if tag in self._open:
            self._open[tag] += 1
        if tag == "a":
            self.html.append(f'<a href="{escape(self._address(given.get("href", ""), "files"))}">')
        elif tag == "img":
            self.html.append(self._image(given))
        elif tag in HEADINGS:
            self._heading = len(self.html), []
            self.html.append(f"<{HEADINGS[tag]}>")
        else:
            self.html.append(self.get_starttag_text() or "")

    def handle_endtag(self, tag: str) -> None:
        if self._open.get(tag):
            self._open[tag] -= 1
        if tag in HEADINGS and self._heading is not None:
            (at, words), self._heading = self._heading, None
            self._level = min(int(HEADINGS[tag][1]), self._level + 1)
            level = "" if HEADINGS[tag] == f"h{self._level}" else f' aria-level="{self._level}"'
            self.html[at] = f'<{HEADINGS[tag]} id="{escape(self._id("".join(words)))}"{level}>'
        self.html.append(f"</{HEADINGS.get(tag, tag)}>")

    def handle_data(self, data: str) -> None:
        if self._heading is not None:
            self._heading[1].append(data)
        text = escape(visible(data), quote=False)
        self.html.append(text if any(self._open.values()) else _BARE.sub(r'<a href="\g<0>">\g<0></a>', text))

    def _id(self, words: str) -> str:
        """As GitHub makes them."""
        slug = re.sub(r"[^\w -]", "", words.strip().lower()).replace(" ", "-")
        self._ids[slug] = count = self._ids.get(slug, -1) + 1
        return f"{slug}-{count}" if count else slug

    def _image(self, given: dict[str, str]) -> str:
        source, words = self._address(given.get("src", ""), "raw"), escape(given.get("alt", ""))
        if source.startswith(self._links("raw/") + "/"):
            sizes = "".join(f' {name}="{given[name]}"' for name in ("width", "height") if given.get(name, "").isdecimal())
            return f'<img src="{escape(source)}" alt="{words}"{sizes}>'
        return words or "image" if self._open["a"] or not source else f'<a href="{escape(source)}">{words or "image"}</a>'

    def _address(self, given: str, page: str) -> str:
        try:
            parts = urlsplit(given.strip())
        except ValueError:
            return ""
        if parts.scheme or parts.netloc:
            return parts.geturl()
        anchor = parts.fragment and f"#{'' if re.fullmatch(r'L[0-9L-]+', parts.fragment) else ANCHOR}{parts.fragment}"
        path = posixpath.normpath(posixpath.join("/", self._folder, unquote(parts.path))).lstrip("/")
        return (self._links.to(page, path) if parts.path and fits(path) else "") + anchor

"""Renders descriptions and comments as Markdown.

Each text is cached by itself, and one job renders those that are missing. So a new comment costs
one text, however long the conversation is. Readers share a text only if they may see the
same autolinks.

HTML can be many times as long as its text. So a page leaves out its longest texts once it is full,
and links to each of them.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from markupsafe import Markup

from api.shared.jobs import run_job
from api.shared.revisions import Rev
from api.web.autolinks import for_reader
from api.web.page_request import PageRequest
from api.web.pulls.viewed import number_of
from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy
from node.records.pulls.records import Pull
from node.service.workers.charsets import visible
from node.service.workers.html.comments_job import CommentsJob
from node.service.workers.html.references import Autolinks
from node.service.workers.links import Links

CACHE_BYTES_MAX = 8 * 1024**2
PAGE_BYTES_MAX = 1280 * 1024
"""A conversation has so much room for its comments, for those of its threads, and for the threads'
lines. That keeps it below the limit of any page."""
_ENTRY_BYTES = 400
_MENTION = re.compile(r"<!--ref-->(@[^<]*)<!--/ref-->")
_PLAIN = Markup('<pre class="plain">{}</pre>')
_LEFT_OUT = Markup(
    '<p class="quiet">This page has no room for this long text. '
    '<a href="{}?text={}#text" rel="nofollow">Show it</a></p>'
)

_rendered = LruCache[tuple[Links, Autolinks, int, str], Markup](CACHE_BYTES_MAX)


async def rendered(req: PageRequest, pull: Pull, texts: Mapping[int, str]) -> dict[int, Markup]:
    """Returns the HTML of a pull request's texts by their IDs. Its description has the ID 0."""
    found = await _as_markdown(req, texts)
    if pull.imported:
        copies = {0, *(each.id for each in pull.imported.copies)}
        found |= {each: _without_mentions(found[each]) for each in copies & found.keys()}

    def html_of(identifier: int) -> Markup:
        html = found.get(identifier)
        if html is None or len(html.encode()) > PAGE_BYTES_MAX:
            html = _plain(texts[identifier])
        is_chosen = req.query("text") == str(identifier)
        return Markup('<span id="text"></span>') + html if is_chosen else html

    shown = fitted(req, {**texts, **found}, html_of)
    address = req.links.pull(number_of(req))
    return {
        each: shown[each] if each in shown else _LEFT_OUT.format(address, each) for each in texts
    }


async def previewed(req: PageRequest, identifier: int, text: str) -> Markup:
    """Returns the HTML of a text that is not written yet. Raises ``Busy``."""
    html = (await _render(req, {identifier: text})).get(identifier)
    return _plain(text) if html is None else html


def _without_mentions(html: Markup) -> Markup:
    """A name in an imported text is the source's, and may be another person's here."""
    return Markup(_MENTION.sub(r"\1", str(html)))


def _plain(text: str) -> Markup:
    return _PLAIN.format(visible(text.replace("\r\n", "\n")))


def fitted(
    req: PageRequest, texts: Mapping[int, str], html_of: Callable[[int], Markup]
) -> dict[int, Markup]:
    """Returns the HTML of the texts that fit into a page. The one that the address names comes
    first, and then the shortest, so that nobody can displace the comments of others."""
    chosen = req.query("text")
    shown: dict[int, Markup] = {}
    left_bytes = PAGE_BYTES_MAX
    for identifier in sorted(texts, key=lambda each: (str(each) != chosen, len(texts[each]))):
        html = html_of(identifier)
        left_bytes -= len(html.encode())
        if shown and left_bytes < 0:
            break
        shown[identifier] = html
    return shown


async def _as_markdown(req: PageRequest, texts: Mapping[int, str]) -> dict[int, Markup]:
    """A text is left out if there was no time for it."""
    links = req.links
    autolinks = for_reader(req)
    found = {}
    missing = {}
    for identifier, text in texts.items():
        html = _rendered.get((links, autolinks, identifier, text))
        if html is None:
            missing[identifier] = text
        else:
            found[identifier] = html
    if not missing:
        return found

    with suppress(Busy):
        for identifier, made in (await _render(req, missing)).items():
            text = missing[identifier]
            size_bytes = _ENTRY_BYTES + len(text) + len(made)
            found[identifier] = _rendered.put(
                (links, autolinks, identifier, text), made, size_bytes
            )
    return found


async def _render(req: PageRequest, texts: Mapping[int, str]) -> dict[int, Markup]:
    job_of = partial(
        CommentsJob,
        repository=req.links.repository,
        root=req.links.root,
        texts=tuple(texts.items()),
        autolinks=for_reader(req),
    )
    result = await run_job(req, job_of, Rev("HEAD", ""), "")
    return {identifier: Markup(html) for identifier, html in result.texts.items()}

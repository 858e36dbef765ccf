"""Renders descriptions and comments as Markdown.

Each text is cached by itself, and one job renders those that are missing. So a new comment costs
one text, however long the conversation is. Readers share a text only if they may see the
same autolinks.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from markupsafe import Markup

from api.web.autolinks import for_reader
from api.web.contents import run_job
from api.web.page_request import PageRequest
from api.web.revisions import Rev
from node.common.lru_cache import LruCache
from node.ports.errors import Busy
from node.workers.html.comments_job import CommentsJob
from node.workers.html.references import Autolinks
from node.workers.links import Links

CACHE_BYTES_MAX = 8 * 1024**2
_ENTRY_BYTES = 400

_rendered = LruCache[tuple[Links, Autolinks, int, str], Markup](CACHE_BYTES_MAX)


async def rendered(req: PageRequest, texts: Mapping[int, str]) -> dict[int, Markup]:
    """Returns the HTML of texts by their IDs. A description has the ID 0.
    A text is left out if there was no time for it, and ``pull_parts.text`` then shows it plain."""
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

    job_of = partial(
        CommentsJob,
        repository=links.repository,
        root=links.root,
        texts=tuple(missing.items()),
        autolinks=autolinks,
    )
    with suppress(Busy):
        result = await run_job(req, job_of, Rev("HEAD", ""), "")
        for identifier, made in result.texts.items():
            text = missing[identifier]
            size_bytes = _ENTRY_BYTES + len(text) + len(made)
            key = links, autolinks, identifier, text
            found[identifier] = _rendered.put(key, Markup(made), size_bytes)
    return found

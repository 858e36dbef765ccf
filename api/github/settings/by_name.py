"""Pages a long list that is sorted by name.
The link to the next page has the last name, so following it skips nothing."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import islice

from api.github.request import ApiRequest

COUNTED_MAX = 300
"""A list is counted, and so gets a link to its last page, only if it ends within this many items
after the requested page."""


async def page_of[Item](
    req: ApiRequest, listed: Callable[[str], Iterator[tuple[str, Item]]]
) -> list[Item]:
    """Returns the requested page, and sets the ``Link`` header.
    ``listed`` yields the names after a name, with their items."""
    paging = req.paging()
    after = req.query("after") or ""
    skipped = 0 if after else paging.window.start
    most = skipped + paging.size + COUNTED_MAX
    found = await asyncio.to_thread(lambda: list(islice(listed(after), most + 1)))
    page = found[skipped : skipped + paging.size]
    total = paging.window.start - skipped + len(found) if len(found) <= most else None
    req.link(paging, total, page[-1][0] if page and (after or total is None) else "")
    return [item for _, item in page]

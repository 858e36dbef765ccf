"""Reads ``/-/copies``, which lists the repositories by id and describes one node's copy of each."""

from collections.abc import Callable, Iterator
from urllib.parse import urlencode

import msgspec

from node.cli.client.rest import get, refuse
from node.service.repositories.snapshot_reports import Copy, CopyPage

TIMEOUT_S = 30.0


def copies(url: str, wanted: Callable[[Copy], bool] = bool, /, **query: object) -> list[Copy]:
    """Returns the ``wanted`` copies. Raises ``CommandError`` and ``NodeSilent``."""
    return list(filter(wanted, all_copies(url, **query)))


def all_copies(url: str, /, **query: object) -> Iterator[Copy]:
    """Like ``copies``, but keeps only one page in memory."""
    after: str | None = ""
    while after is not None:
        answer = get(url, f"/-/copies?{urlencode({**query, 'after': after})}", TIMEOUT_S)
        if not answer.ok:
            raise refuse(answer, "repositories cannot be listed")
        page = msgspec.convert(answer.body, CopyPage)
        yield from page.copies
        after = page.next

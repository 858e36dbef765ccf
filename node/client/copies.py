"""Reads ``/-/copies``, which lists the repositories by id and describes one node's copy of each."""

from collections.abc import Callable, Iterator
from urllib.parse import urlencode

import msgspec

from node.client.rest import NodeAnswer, get, refuse
from node.service.repositories.snapshot_reports import Copy, CopyPage

TIMEOUT_S = 30.0


def copies(
    url: str, wanted: Callable[[Copy], bool] = bool, /, **query: object
) -> list[Copy] | None:
    """Returns the ``wanted`` copies, or ``None`` if the cluster has no list of repositories. Raises
    ``CommandError`` and ``NodeSilent``."""
    found = all_copies(url, **query)
    return None if found is None else list(filter(wanted, found))


def all_copies(url: str, /, **query: object) -> Iterator[Copy] | None:
    """Like ``copies``, but keeps only one page in memory. The iterator raises the same errors."""

    def ask(after: str) -> NodeAnswer:
        return get(url, f"/-/copies?{urlencode({**query, 'after': after})}", TIMEOUT_S)

    def starting_with(answer: NodeAnswer) -> Iterator[Copy]:
        while answer.ok:
            page = msgspec.convert(answer.body, CopyPage)
            yield from page.copies
            if page.next is None:
                return
            answer = ask(page.next)
        raise refuse(answer, "repositories cannot be listed")

    first = ask("")
    return None if first.status == 404 else starting_with(first)

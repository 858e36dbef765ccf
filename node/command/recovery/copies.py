"""Reads ``/-/copies``: the list of repositories by id, and what one node stores of each."""

from collections.abc import Callable
from urllib.parse import urlencode

import msgspec

from node.command.client import get, refuse
from node.service.repositories.snapshot_reports import Copy, CopyPage

TIMEOUT_S = 30.0


def copies(url: str, wanted: Callable[[Copy], bool] = bool, /, **query: object) -> list[Copy] | None:
    """Returns the ``wanted`` copies, or ``None`` if the cluster has no list of repositories. Raises ``CommandError`` and
    ``NodeSilent``."""
    found: list[Copy] = []
    after: str | None = ""
    while after is not None:
        answer = get(url, f"/-/copies?{urlencode({**query, 'after': after})}", TIMEOUT_S)
        if answer.status == 404:
            return None
        if not answer.ok:
            raise refuse(answer, "repositories cannot be listed")
        page = msgspec.convert(answer.body, CopyPage)
        found += filter(wanted, page.copies)
        after = page.next
    return found

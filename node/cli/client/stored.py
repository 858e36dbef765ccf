"""Reads ``/-/stored`` and ``/-/stranded``, which describe repositories by ID, whatever their state.

The functions raise ``CommandError`` and ``NodeSilent``.
"""

from collections.abc import Iterable, Iterator
from urllib.parse import urlencode

import msgspec

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.client.rest import get
from node.service.quorum_loss.reports import Stored, StoredPage

TIMEOUT_S = 120.0
"""The timeout is long because one page may have to wait for several nodes that have just stopped
answering."""
HEALTHY_PAGES_MAX = 20
"""If all members are working, the search for repositories without a majority stops after this many
pages."""


def stored(url: str, repository: str) -> Stored:
    answer = get(url, f"/-/stored/{repository_name(repository).key}", TIMEOUT_S)
    if answer.status == 404 and answer.problem.get("type", "").endswith("/repository-absent"):
        raise CommandError(
            f"no repository has the ID {repository}; to select a repository by name, "
            "leave out --id",
            Exit.NOT_FOUND,
        )
    return msgspec.convert(answer.require(f"--id {repository}"), Stored)


def stranded(url: str) -> list[Stored]:
    """Returns the repositories that have lost their majority, in recovery order."""
    return in_order(stranded_pages(url))


def stranded_pages(url: str) -> Iterator[StoredPage]:
    after: str | None = ""
    while after is not None:
        answer = get(url, f"/-/stranded?{urlencode({'after': after})}", TIMEOUT_S)
        body = answer.require("cannot list the repositories that have lost their majority")
        page = msgspec.convert(body, StoredPage)
        yield page
        after = page.next


def in_order(pages: Iterable[StoredPage]) -> list[Stored]:
    found = (each for page in pages for each in page.repositories)
    return sorted(found, key=lambda each: (each.state == "recovering", each.state == "outpost"))

"""Reads those of Gitea's lists that have no ``Link`` header, such as members, teams and keys."""

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import PAGES_MAX, TRIES, SourceApi

PAGE = 50


def whole_list[Item](api: SourceApi, url: str, shape: type[Item], what: str) -> list[Item]:
    """Starts over if the total changes between two pages, because a deletion shifts an item to a
    page that was read already. Raises ``CommandError``."""
    for _ in range(TRIES):
        found = _attempt(api, url, shape, what)
        if found is not None:
            return found
    raise CommandError(f"the list at {url} keeps changing; try again later")


def _attempt[Item](api: SourceApi, url: str, shape: type[Item], what: str) -> list[Item] | None:
    found = list[Item]()
    totals = set[str]()
    for number in range(1, PAGES_MAX + 1):
        answer = api.get(f"{url}?limit={PAGE}&page={number}")
        items: list[Item] = answer.require(list[shape], f"a list of {what}")  # type: ignore[valid-type]
        total = answer.headers.get("X-Total-Count", "")
        totals.add(total)
        if len(totals) > 1:
            return None
        found += items
        if not items or (total.isdecimal() and len(found) >= int(total)):
            return found
    raise CommandError(f"the list at {url} has not ended after {PAGES_MAX:,} pages")

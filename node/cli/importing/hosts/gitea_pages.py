"""Reads Gitea's long lists, which are paged by offset while people go on working."""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import Response, SourceApi
from node.common.text.wording import counted

PAGE_SIZE = 50
PAGES_MAX = 100_000


class _Settings(Struct):
    max_response_items: int


class Pages:
    """Methods raise ``CommandError``."""

    def __init__(self, api: SourceApi, api_url: str) -> None:
        self._api = api
        self._api_url = api_url

    def items[Item](self, url: str, shape: type[Item], what: str) -> Iterator[Item]:
        """Yields every item that stays in its place, some perhaps twice. If Gitea fails to show
        some, the error is raised after all others. ``url`` ends with its query, or with ``?``."""
        page = 1
        total: int | None = None
        broken = 0
        for _ in range(PAGES_MAX):
            found = self._get(url, self._size, page)
            if found.status == 500:
                items = self._singly(url, page, shape, what)
                is_last = len(items) < self._size
            else:
                items = items_in(found, shape, what)
                before = total
                total = found.total
                if before and total and total < before:
                    # A deletion may have moved items to a page that was read already.
                    page = max(page - 1 - (before - total - 1) // self._size, 1)
                    continue
                # A page may be short, because Gitea filters after paging.
                is_last = not items if total is None else page * self._size >= total
            broken += items.count(None)
            yield from (each for each in items if each is not None)
            if is_last:
                break
            page += 1
        else:
            raise CommandError(f"the list at {url} has not ended after {PAGES_MAX:,} pages")
        if broken:
            raise CommandError(f"Gitea fails to show {counted(broken, 'item')} of {url}")

    @cached_property
    def _size(self) -> int:
        found = self._api.get(f"{self._api_url}/settings/api")
        if found.status != 200:
            return PAGE_SIZE
        limit = found.decoded(_Settings, "the settings of Gitea's API").max_response_items
        return max(min(limit, PAGE_SIZE), 1)

    def _singly[Item](self, url: str, page: int, shape: type[Item], what: str) -> list[Item | None]:
        """One damaged item makes its whole page fail, so this asks for each by itself."""
        items: list[Item | None] = []
        for place in range((page - 1) * self._size + 1, page * self._size + 1):
            found = self._get(url, 1, place)
            if found.status == 500:
                items.append(None)
            elif item := items_in(found, shape, what):
                items += item
            else:
                break
        if items.count(None) == self._size:
            raise found.refusal()
        return items

    def _get(self, url: str, size: int, page: int) -> Response:
        separator = "" if url.endswith("?") else "&"
        return self._api.get(
            f"{url}{separator}limit={size}&page={page}", lambda answer: answer.status == 500
        )


def items_in[Item](answer: Response, shape: type[Item], what: str) -> list[Item | None]:
    """Gitea sends ``null`` for an item that it cannot load, and for some empty lists."""
    whole: Any = list[shape | None] | None  # type: ignore[valid-type]
    return answer.require(whole, f"a list of {what}") or []

"""Lists webhooks and push mirrors. Functions raise ``CommandError`` and ``NodeSilent``."""

from collections.abc import Iterator
from urllib.parse import urlencode

from node.cli.client.rest import get
from node.common.answers.hooks import HookList, HookShown
from node.common.answers.mirrors import MirrorList, MirrorShown

MIRRORS = "/-/push-mirrors"


def listed_hooks(url: str, repository: str = "") -> Iterator[HookShown]:
    """Yields the hooks that the caller may see."""
    query: dict[str, str] | None = {"repository": repository} if repository else {}
    while query is not None:
        page = get(url, f"/hooks?{urlencode(query)}".removesuffix("?")).require(
            "hooks cannot be listed", HookList
        )
        yield from page["hooks"]
        cursor = page["next"]
        query = {"cursor": cursor} if cursor else None


def listed_mirrors(url: str, repository: str = "") -> Iterator[MirrorShown]:
    """Yields the mirrors that the caller may see."""
    query: dict[str, str] | None = {"repository": repository} if repository else {}
    while query is not None:
        answer = get(url, f"{MIRRORS}?{urlencode(query)}".removesuffix("?"))
        page = answer.require("push mirrors cannot be listed", MirrorList)
        yield from page["mirrors"]
        query = {"cursor": page["next"]} if page["next"] else None

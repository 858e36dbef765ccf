"""Lists webhooks and push mirrors. Functions raise ``CommandError`` and ``NodeSilent``."""

from collections.abc import Iterator
from urllib.parse import urlencode

from node.cli.client.rest import get_pages
from node.common.answers.hooks import HookList, HookShown
from node.common.answers.mirrors import MirrorList, MirrorShown

MIRRORS = "/-/push-mirrors"


def listed_hooks(url: str, repository: str = "") -> Iterator[HookShown]:
    """Yields the hooks that the caller may see."""
    for page in get_pages(url, f"/hooks{_query(repository)}", "hooks cannot be listed", HookList):
        yield from page["hooks"]


def listed_mirrors(url: str, repository: str = "") -> Iterator[MirrorShown]:
    """Yields the mirrors that the caller may see."""
    path = MIRRORS + _query(repository)
    for page in get_pages(url, path, "push mirrors cannot be listed", MirrorList):
        yield from page["mirrors"]


def _query(repository: str) -> str:
    return f"?{urlencode({'repository': repository})}" if repository else ""

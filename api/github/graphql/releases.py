"""A repository's releases."""

from api.github.graphql.objects import PAGE_MAX, Resolvers, connection, renamed, window
from api.github.graphql.work import Work
from api.problems import problem
from node.service.github.values import Json

_RELEASE = (
    "id:node_id databaseId:id name tagName:tag_name url:html_url isDraft:draft "
    "isPrerelease:prerelease createdAt:created_at publishedAt:published_at"
)


def _release(path: str, shown: Json) -> Json:
    return renamed(shown, _RELEASE) | {"path": path}


async def _tagged(work: Work, repository: Json, tag_name: str) -> Json | None:
    """REST cannot look up a draft by its tag, so the first page of releases is also searched."""
    path = f"{repository['path']}/releases"
    shown = await work.find(f"{path}/tags/{tag_name}")
    found = [shown] if shown else await work.find(path, per_page=PAGE_MAX) or []
    return next((_release(path, each) for each in found if each["tag_name"] == tag_name), None)


async def _listed(
    work: Work, repository: Json, first: int, after: str | None = None, order_by: Json | None = None
) -> Json:
    """Lists releases from a single REST page.
    The result may have fewer than ``first`` releases even if more exist."""
    if order_by and order_by["direction"] == "ASC":
        raise problem(
            "invalid-request", "Unsupported order: releases can only be listed newest first."
        )
    path = f"{repository['path']}/releases"
    start = window(first, after).start
    page, skipped = divmod(start, PAGE_MAX)
    found = await work.find(path, per_page=PAGE_MAX, page=page + 1) or []
    nodes = [_release(path, each) for each in found[skipped : skipped + first]]
    return connection(nodes, start, len(found) == PAGE_MAX or len(found) > skipped + first)


async def _is_latest(work: Work, release: Json) -> bool:
    latest = await work.find(f"{release['path']}/latest") or {}
    return bool(latest.get("id") == release["databaseId"])


RESOLVERS: Resolvers = {
    "Repository.release": _tagged,
    "Repository.releases": _listed,
    "Release.isLatest": _is_latest,
}

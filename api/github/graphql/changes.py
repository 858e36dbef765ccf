"""The commits and files of a pull request."""

from functools import partial
from typing import Any

from api.github.graphql import commits, pulls
from api.github.graphql.objects import PAGE_MAX, Resolvers, renamed, window_in
from api.github.graphql.work import Work
from node.service.github.values import Json

_CHANGES = {"removed": "DELETED"}


def _changes(kind: str, _: Work, source: Json, **page: Any) -> Json:
    """Returns the connection of commits or files. Each of its fields reads only what it needs."""
    return {"pull": source, "kind": kind, "page": page}


async def _total(work: Work, changes: Json) -> int:
    name = "commits" if changes["kind"] == "commits" else "changed_files"
    return int(await pulls.judged_field(name, work, changes["pull"]))


async def _part(work: Work, changes: Json) -> slice:
    page = changes["page"]
    return window_in(0 if page.get("last") is None else await _total(work, changes), **page)


async def _items(work: Work, changes: Json) -> list[Json]:
    part = await _part(work, changes)
    path = f"{changes['pull']['pullPath']}/{changes['kind']}"
    first_page, skipped = divmod(part.start, PAGE_MAX)
    found: list[Json] = []
    for page in range(first_page, (part.stop - 1) // PAGE_MAX + 1):
        found += await work.read(path, costly=True, names_only=1, per_page=PAGE_MAX, page=page + 1)
    return found[skipped : skipped + part.stop - part.start]


async def _page_info(work: Work, changes: Json) -> Json:
    part = await _part(work, changes)
    total = await _total(work, changes)
    end = min(part.stop, total)
    return {"hasNextPage": end < total, "endCursor": str(end) if end > part.start else None}


async def _commits(work: Work, changes: Json) -> list[Json]:
    source = changes["pull"]
    commit = partial(commits.commit, source["path"], base=source["baseRefName"])
    if changes["page"] == {"last": 1}:
        return [{"commit": commit(source["headRefOid"])}]
    found = await _items(work, changes)
    return [{"commit": commit(each["sha"], shown=each["commit"])} for each in found]


async def _files(work: Work, changes: Json) -> list[Json]:
    return [
        renamed(each, "path:filename additions deletions")
        | {"changeType": _CHANGES.get(each["status"], each["status"].upper())}
        for each in await _items(work, changes)
    ]


RESOLVERS: Resolvers = {
    "PullRequest.commits": partial(_changes, "commits"),
    "PullRequest.files": partial(_changes, "files"),
    "PullRequestCommitConnection.nodes": _commits,
    "PullRequestCommitConnection.totalCount": _total,
    "PullRequestCommitConnection.pageInfo": _page_info,
    "PullRequestChangedFileConnection.nodes": _files,
    "PullRequestChangedFileConnection.totalCount": _total,
    "PullRequestChangedFileConnection.pageInfo": _page_info,
}

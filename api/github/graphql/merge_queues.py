"""A branch's merge queue, and its entries."""

from typing import Any
from urllib.parse import quote

from api.github.graphql import commits, owners, pulls
from api.github.graphql.objects import Resolvers, page_of
from api.github.graphql.work import Work
from node.service.github.values import Json


async def entry_of(work: Work, pull: Json) -> Json | None:
    if not (pull["autoMerge"] and pull["autoMerge"]["queued"]):
        return None
    # The pull request may have landed since it was read.
    entries = await _entries_of(work, pull["path"], pull["baseRefName"])
    shown = next((each for each in entries if each["number"] == pull["number"]), None)
    return shown and _entry(shown)


def _entry(shown: Json) -> Json:
    pull = pulls.pull(shown)
    entry = shown["merge_queue_entry"]
    built = entry["candidate"]
    return {
        "id": f"MQE_{pull['id']}",
        "position": entry["position"],
        "state": entry["state"].upper(),
        "enqueuedAt": shown["auto_merge"]["enabled_at"],
        "enqueuer": owners.actor(shown["auto_merge"]["enabled_by"]),
        "pullRequest": pull,
        "headCommit": built and commits.commit(pull["path"], built["sha"], pull["baseRefName"]),
        "baseCommit": built and commits.commit(pull["path"], built["parent"]),
    }


async def _entries_of(work: Work, path: str, base: str) -> list[Json]:
    found: list[Json] = await work.read(f"{path}/pulls/queue", base=base)
    return found


async def _entries(work: Work, queue: Json, **page: Any) -> Json:
    entries = await _entries_of(work, queue["path"], queue["branch"])
    return page_of(list(map(_entry, entries)), **page)


async def _entry_of_payload(work: Work, payload: Json) -> Json | None:
    return await entry_of(work, payload["pullRequest"])


async def _queue(work: Work, repository: Json, branch: str | None = None) -> Json | None:
    """Renovate stops rebasing its branches once it finds a queue."""
    branch = branch or repository["shown"]["default_branch"]
    if not repository["autoMergeAllowed"]:
        return None
    if not (await commits.checks_of(work, repository["path"], branch))["strict"]:
        return None
    return {
        "id": f"MQ_{repository['id']}_{branch}",
        "url": f"{repository['url']}/queue/{quote(branch)}",
        "path": repository["path"],
        "branch": branch,
    }


RESOLVERS: Resolvers = {
    "Repository.mergeQueue": _queue,
    "MergeQueue.entries": _entries,
    "PullRequest.mergeQueueEntry": entry_of,
    "EnqueuePullRequestPayload.mergeQueueEntry": _entry_of_payload,
}

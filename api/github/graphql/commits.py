"""Refs, commits, and the statuses of a commit."""

from functools import partial
from typing import Any

from api.github.graphql.objects import Resolvers, page_of, renamed
from api.github.graphql.work import Work
from api.problems import problem
from node.service.github.values import Json

_STATUS = "context description targetUrl:target_url createdAt:created_at"
_DESCRIBED = ("message", "messageHeadline", "messageBody", "authoredDate", "committedDate")


def commit(path: str, oid: str, base: str = "", shown: Json | None = None) -> Json:
    """``base`` is the branch into which a request would merge the commit.
    ``shown`` is its message and people, if they have been read."""
    return {"__typename": "Commit", "oid": oid, "path": path, "base": base, "shown": shown}


async def ref(work: Work, source: Json, qualified_name: str) -> Json | None:
    """``source`` is any object that has a repository's ``path``."""
    if not qualified_name.startswith("refs/"):
        raise problem(
            "invalid-request", "qualifiedName must be the full name of a ref, such as refs/tags/v1."
        )
    path = source["path"]
    shown = await work.find(f"{path}/git/ref/{qualified_name.removeprefix('refs/')}")
    if not shown:
        return None
    name = qualified_name.split("/", 2)[-1]
    target = commit(path, shown["object"]["sha"])
    return {
        "id": shown["node_id"],
        "name": name,
        "target": target | {"__typename": shown["object"]["type"].capitalize()},
        "path": path,
        "branch": name if qualified_name.startswith("refs/heads/") else "",
    }


async def _default_branch(work: Work, repository: Json) -> Json | None:
    return await ref(work, repository, f"refs/heads/{repository['shown']['default_branch']}")


async def _compare(work: Work, base: Json, head_ref: str) -> Json:
    """``head_ref`` may begin with an owner. A branch wins over a tag of the same name."""
    owner, colon, name = head_ref.rpartition(":")
    if not name:
        raise problem("invalid-request", "headRef must not be empty.")
    branch = await ref(work, base, f"refs/heads/{name}")
    head = branch["target"]["oid"] if branch else name
    path = f"{base['path']}/compare/{base['target']['oid']}...{owner}{colon}{head}"
    # Only the first page has the files, which are not needed.
    shown = await work.read(path, costly=True, per_page=1, page=2)
    counts = renamed(shown, "aheadBy:ahead_by behindBy:behind_by")
    return counts | {"status": shown["status"].upper()}


async def checks_of(work: Work, path: str, base: str, oid: str = "") -> Json:
    found: Json = await work.read(f"{path}/pulls/checks", base=base, sha=oid)
    return found


async def _rule(work: Work, source: Json) -> Json | None:
    if not source["branch"]:
        return None
    shown = await checks_of(work, source["path"], source["branch"])
    # gh asks for the count when a proposal is checked out, and does without it.
    rule = {"requiresStrictStatusChecks": shown["strict"], "requiredApprovingReviewCount": None}
    return rule if shown["protected"] else None


async def _described(field: str, work: Work, source: Json, **page: Any) -> Any:
    path = f"{source['path']}/git/commits/{source['oid']}"
    shown = source["shown"] or await work.read(path, costly=True)
    if field == "authors":
        return page_of([renamed(shown["author"], "name email") | {"user": None}], **page)
    headline, _, body = shown["message"].partition("\n")
    return {
        "message": shown["message"],
        "messageHeadline": headline,
        "messageBody": body.strip("\n"),
        "authoredDate": shown["author"]["date"],
        "committedDate": shown["committer"]["date"],
    }[field]


async def _rollup(work: Work, source: Json) -> Json | None:
    shown = await checks_of(work, source["path"], source["base"], source["oid"])
    if not shown["checks"]:
        return None
    return {"state": shown["state"].upper(), "checks": shown["checks"], "commit": source}


def _contexts(_: Work, rollup: Json, **page: Any) -> Json:
    found = page_of(rollup["checks"], **page)
    return found | {"nodes": [_context(each, rollup["commit"]) for each in found["nodes"]]}


def _context(shown: Json, of_commit: Json) -> Json:
    more = {"__typename": "StatusContext", "state": shown["state"].upper(), "commit": of_commit}
    return renamed(shown, _STATUS) | more


RESOLVERS: Resolvers = {
    "Repository.ref": ref,
    "Repository.defaultBranchRef": _default_branch,
    "Ref.compare": _compare,
    "Ref.branchProtectionRule": _rule,
    **{f"Commit.{field}": partial(_described, field) for field in (*_DESCRIBED, "authors")},
    "Commit.statusCheckRollup": _rollup,
    "StatusCheckRollup.contexts": _contexts,
}

"""Commit statuses, and the combined status of a commit."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta, Struct
from starlette.responses import Response

from api.github import contents, repositories
from api.github.pushes import require_committed
from api.github.repositories import user_of
from api.github.request import ApiRequest
from api.problems import problem
from api.shared.jobs import run_page
from node.common.ports.errors import RepositoryAbsent
from node.common.tasks import INLINE_MAX
from node.protocol.model.candidate_refs import CANDIDATE_BRANCH_PREFIX
from node.service.github.values import Json, timestamp
from node.service.metadata import statuses
from node.service.metadata.required import rights_of_report
from node.service.metadata.statuses import State, Status
from node.service.metadata.summary import Summarizer
from node.service.read.incomplete import why_incomplete
from node.service.read.reads import Consistency
from node.service.routing import to_first_voter
from node.service.workers.revisions import FULL_ID


class _NewStatus(Struct):
    state: State
    context: Annotated[str, Meta(max_length=255)] | None = None
    description: Annotated[str, Meta(max_length=1024)] | None = None
    target_url: (
        Annotated[str, Meta(max_length=2048, pattern=r"(?i)^(https?://[^\x00-\x1f]+)?\Z")] | None
    ) = None


async def create(req: ApiRequest) -> Response:
    """Creates a status.
    A local read is enough if this node knows the commit, because the write is a compare-and-set."""
    asked = req.decode_body(_NewStatus)
    word = req.parts["rev"]
    name = await req.target()
    try:
        req.found = await req.service.reads.read(name, Consistency.LOCAL)
    except RepositoryAbsent:  # this node may have missed the creation
        await req.read_repository()

    commit = word.lower()
    may_be_known = not why_incomplete(req.register) and FULL_ID.fullmatch(word)
    if not (may_be_known and await _is_known_commit(req, commit)):
        await req.read_repository()
        commit = await commit_of(req, word)
        if not commit:
            raise problem("invalid-request", f"No commit found for SHA: {word}")
        _check_names_one_commit(word, commit)
    await req.service.pulls.build_releases.check_reporter(req.register, req.who, commit)
    context = asked.context or "default"
    rights = await rights_of_report(req.service.access, req.by, name.key)
    status = Status(
        commit,
        asked.state,
        context,
        asked.description,
        asked.target_url or None,
        req.login,
        rights=rights,
    )
    outcome, status = await req.service.metadata.write(
        name, statuses.adding(status), by=req.by, elsewhere=to_first_voter(name.key)
    )
    require_committed(req, outcome)
    req.headers["location"] = f"{req.api_url}/statuses/{commit}"
    return req.answer(_with_creator(req, status), 201)


async def index(req: ApiRequest) -> Response:
    if _names_a_ref(req, "statuses"):
        return await contents.commit(req)
    _, found = await _statuses(req)
    return req.answer([_with_creator(req, status) for status in req.page_of(found)])


async def combined(req: ApiRequest) -> Response:
    if _names_a_ref(req, "status"):
        return await contents.commit(req)
    commit, found = await _statuses(req)
    summary = Summarizer(req.service.access, req.register.repository)(found)
    current = summary.statuses
    url = f"{req.api_url}/commits/{commit}"
    shown = {
        "state": summary.state,
        "statuses": [_shown(req, status) for status in req.page_of(current)],
        "sha": commit,
        "total_count": len(current),
        "repository": repositories.summary(req, req.register),
        "commit_url": url,
        "url": f"{url}/status",
    }
    return req.answer(shown)


async def check_runs(req: ApiRequest) -> Response:
    """There never are any, because only GitHub's apps report them. Renovate warns of a 404."""
    if _names_a_ref(req, "check-runs"):
        return await contents.commit(req)
    await _named_commit(req)
    return req.answer({"total_count": 0, "check_runs": []})


async def commit_of(req: ApiRequest, word: str) -> str:
    """Returns the full ID of the commit that a revision names, or an empty string."""
    rev = await req.revision(word)
    return rev.oid and (
        rev.oid
        if await _is_known_commit(req, rev.oid)
        else (await run_page(req, "archive", rev)).oid
    )


def _check_names_one_commit(word: str, commit: str) -> None:
    """A candidate's name is used again, so a late result could pass a candidate that nobody has
    built."""
    if CANDIDATE_BRANCH_PREFIX in word and not word.endswith(commit):
        raise problem(
            "invalid-request",
            "A status on a candidate of the merge queue must name the commit that was built, "
            "and not its branch.",
        )


async def _is_known_commit(req: ApiRequest, oid: str) -> bool:
    """Whether the commit has a status or is the tip of a branch.
    This check covers most commits and needs no worker. A withheld commit is not known."""
    has_statuses = await statuses.has_statuses(req.service.metadata, req.register, oid)
    if not (has_statuses or _is_tip(req, oid)):
        return False
    return not await req.service.published.withheld(req.register, req.by, [oid])


def _is_tip(req: ApiRequest, oid: str) -> bool:
    refs = req.register.refs
    return len(refs) <= INLINE_MAX and any(
        ref.oid == oid and name.startswith("refs/heads/") for name, ref in refs.items()
    )


def _names_a_ref(req: ApiRequest, last: str) -> bool:
    """Whether ``last`` is really the end of a ref name, such as ``fix/status``.
    If so, sets the revision to the full name."""
    word = req.parts["rev"]
    if (
        not req.request.url.path.endswith(f"/{last}")
        or req.rev(word).oid
        or not req.rev(f"{word}/{last}").oid
    ):
        return False
    req.parts = {**req.parts, "rev": f"{word}/{last}"}
    return True


async def _statuses(req: ApiRequest) -> tuple[str, Sequence[Status]]:
    commit = await _named_commit(req)
    return commit, (await statuses.of_commits(req.service.metadata, req.register, [commit]))[commit]


async def _named_commit(req: ApiRequest) -> str:
    word = req.parts["rev"]
    # A script with an unset variable must not take the default branch's result for its own.
    commit = word and await commit_of(req, word)
    if not commit:
        raise problem("content-absent", f"No commit found for SHA: {word}")
    return commit


def _shown(req: ApiRequest, status: Status) -> Json:
    return {
        "url": f"{req.api_url}/statuses/{status.commit}",
        "avatar_url": None,
        "id": status.id,
        "node_id": f"SC_{status.id}",
        **{
            name: getattr(status, name)
            for name in ("state", "description", "target_url", "context")
        },
        **dict.fromkeys(("created_at", "updated_at"), timestamp(status.at_ms // 1000)),
    }


def _with_creator(req: ApiRequest, status: Status) -> Json:
    return _shown(req, status) | {"creator": user_of(req, status.creator)}

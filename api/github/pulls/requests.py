"""Lists, shows, opens, edits and merges pull requests."""

from typing import Literal, cast

from msgspec import UNSET, UnsetType
from starlette.responses import Response

from api.github.contents import commit as show_commit
from api.github.pulls import auto_merges, shapes
from api.github.pulls.build_releases import check_not_hidden
from api.github.pulls.calls import (
    Body,
    commit_in,
    merge_options_in,
    number_in,
    stored_pull,
    written,
)
from api.github.request import ApiRequest
from api.problems import Problem, problem
from api.rest.bodies import too_large
from api.shared.pulls import commits_of, note_reading
from api.shared.revisions import Rev
from node.protocol.model.ids import Oid
from node.records.pulls.decision import review_decision
from node.records.pulls.records import Head, Proposal, Pull
from node.records.pulls.requirements import allowed_methods
from node.service.pulls.origins import numbers_for
from node.service.pulls.reads import Selection
from node.service.pulls.requests import Changes, NewPull
from node.service.workers.objects.calls import CallResult

REVIEWERS_BYTES_MAX = 16 * 1024
"""A longer list of reviewers is refused without being decoded, which would block the event loop."""

_NO_FORKS = "Validation Failed: the head must be a branch of this repository, and not of a fork."


class _NewPull(Body):
    title: str
    head: str
    base: str
    body: str | None = None
    draft: bool = False
    head_repo: str | None = None
    maintainer_can_modify: bool = False
    """This has no meaning for a branch, to which every writer can push."""


class _Changes(Body):
    title: str | None = None
    body: str | UnsetType | None = UNSET
    base: str | None = None
    state: Literal["open", "closed"] | None = None
    draft: bool | None = None
    maintainer_can_modify: bool | None = None


class _Update(Body):
    expected_head_sha: str | None = None


class _Reviewers(Body):
    reviewers: tuple[str, ...] = ()
    team_reviewers: tuple[str, ...] = ()


async def index(req: ApiRequest) -> Response:
    sort = req.choice("sort", "created", "updated")
    direction = req.choice(
        "direction", *(("desc", "asc") if sort == "created" else ("asc", "desc"))
    )
    head = _head_in(req, req.query("head"))
    # An owner without a branch, as from an unset variable, must not select every request.
    if req.query("head") and not head:
        return req.answer([])
    wanted = Selection(
        state=cast(
            "Literal['open', 'closed', 'all']", req.choice("state", "open", "closed", "all")
        ),
        head=head,
        base=req.query("base").removeprefix("refs/heads/") or req.query("base"),
        by_update=sort == "updated",
        ascending=direction == "asc",
    )
    paging = req.paging()
    page = await req.service.pulls.reader.select(req.register, wanted, paging.window, req.by)
    req.link(paging, page.total)
    return req.answer(await shapes.summaries(req, page.pulls))


async def commit_or_its_requests(req: ApiRequest) -> Response:
    """``/commits/{rev}/pulls`` lists the pull requests that a commit belongs to.
    A route of its own would hide a branch such as fix/pulls."""
    path = req.parts["rev"]
    if not path.endswith("/pulls") or (await req.revision(path)).oid:
        return await show_commit(req)
    word = path.removesuffix("/pulls")
    if not word:  # an unset variable must not mean the default branch
        return req.answer([])
    named = await req.revision(word)
    found = await req.run("navigate", named, "^{commit}") if named.oid else named
    if not found.oid:
        return req.answer([])
    reader = req.service.pulls.reader
    numbers = await numbers_for(reader, req.register, Oid(found.oid), commits_of(req))
    page = [await reader.get(req.register, number) for number in req.page_of(numbers)]
    return req.answer(await shapes.summaries(req, [each.pull for each in page]))


async def _dated(req: ApiRequest, pull: Pull) -> Pull:
    (dated,) = await req.service.pulls.reader.with_push_times(req.register, [pull])
    return dated


def _head_in(req: ApiRequest, label: str) -> Head:
    """Like the branch of a fork, a proposal is named with its author."""
    branch = _branch_in(req, label)
    author, _, topic = label.rpartition(":")
    return Proposal(author.lower(), topic) if branch is None else branch


def _branch_in(req: ApiRequest, head: str) -> str | None:
    """Removes the owner from ``owner:branch``. Returns ``None`` if it is another owner."""
    owner, colon, branch = head.rpartition(":")
    own = req.access_state.lists.subject(req.register.repository).partition("/")[0]
    is_own = req.access_state.present_owner(owner.lower()) == req.access_state.present_owner(own)
    return branch.removeprefix("refs/heads/") if is_own or not colon else None


def _is_own_repository(req: ApiRequest, name: str) -> bool:
    """The owner may be left out."""
    present = req.full_name(req.register).lower()
    in_path = f"{req.parts['owner']}/{req.parts['repo']}".lower()
    return any(name.lower() in (each, each.partition("/")[2]) for each in (present, in_path))


async def show(req: ApiRequest) -> Response:
    pull = (await stored_pull(req)).pull
    check_not_hidden(req, pull)
    if req.media in ("diff", "patch"):
        diff = await _compared(req, pull, "compare")
        await note_reading(req, await req.target(), pull)
        return req.answer(diff, media_type="text/plain")
    reader = req.service.pulls.reader
    commits = commits_of(req)
    size = await reader.size_of(req.register, pull, commits)
    if not pull.is_open:
        decision = review_decision(req.access_state, pull)
        return req.answer(shapes.of(req).full(pull, size) | {"review_decision": decision})

    judged = await reader.judged(req.register, pull, req.who, commits)
    shown = shapes.of(req).full(await _dated(req, pull), size, judged.judgment)
    shown["review_decision"] = review_decision(req.access_state, pull, judged)
    shown["merge_methods"] = allowed_methods(req.access_state, req.who, judged.facts, size)
    return req.answer(shown | await auto_merges.details(req, pull, judged))


async def contents(operation: str, req: ApiRequest) -> Response:
    """Lists a request's commits or files. GraphQL passes ``names_only``, as it shows no diff."""
    pull = (await stored_pull(req)).pull
    check_not_hidden(req, pull)
    paging = req.paging()
    result = await _compared(req, pull, operation, page=paging.page, per_page=paging.size)
    # A later page does not show what a push has changed on the earlier ones.
    if operation == "files_ahead" and paging.page == 1 and not req.query("names_only"):
        await note_reading(req, await req.target(), pull)
    req.link(paging, result.total)
    return req.answer(result)


async def _compared(req: ApiRequest, pull: Pull, operation: str, **more: int) -> CallResult:
    """If garbage collection has removed a merged head, shows what has landed instead."""
    base = Rev(pull.base_oid, pull.base_oid)
    try:
        return await req.run(operation, Rev(pull.head_oid, pull.head_oid), "", base, **more)
    except Problem as absent:
        if absent.kind.slug != "content-absent" or pull.landed is None:
            raise
    return await req.run(operation, Rev(pull.landed, pull.landed), "", base, **more)


async def create(req: ApiRequest) -> Response:
    asked = req.decode_body(_NewPull)
    head: str | None = asked.head.removeprefix("refs/heads/")
    if ":" in asked.head or asked.head_repo:
        await req.read_repository()
        head = _branch_in(req, asked.head)
    if head is None or (asked.head_repo and not _is_own_repository(req, asked.head_repo)):
        raise problem("invalid-request", _NO_FORKS)
    base = asked.base.removeprefix("refs/heads/")
    new = NewPull(asked.title, head, base, asked.body, asked.draft)
    pull = (await written(req, lambda by: req.service.pulls.requests.open(by, new))).pull
    req.headers["location"] = f"{req.api_url}/pulls/{pull.number}"
    return req.answer(shapes.of(req).full(pull, pull.size), 201)


async def update(req: ApiRequest) -> Response:
    asked = req.decode_body(_Changes)
    base = asked.base and asked.base.removeprefix("refs/heads/")
    changes = Changes(
        asked.title, asked.body, base, asked.draft, asked.state, asked.maintainer_can_modify
    )
    requests = req.service.pulls.requests
    pull = (await written(req, lambda by: requests.edit(by, number_in(req), changes))).pull
    size = await req.service.pulls.reader.size_of(req.register, pull, commits_of(req))
    return req.answer(shapes.of(req).full(await _dated(req, pull), size))


async def is_merged(req: ApiRequest) -> Response:
    if (await stored_pull(req)).pull.state != "merged":
        raise problem("content-absent", "Not Found: the pull request is not merged.")
    return req.answer(None, 204)


async def merge(req: ApiRequest) -> Response:
    options = await merge_options_in(req)
    merges = req.service.pulls.merges
    pull = (await written(req, lambda by: merges.merge(by, number_in(req), options))).pull
    assert pull.evidence is not None
    message = "Pull Request successfully merged"
    return req.answer({"sha": pull.evidence.commit, "merged": True, "message": message})


async def update_branch(req: ApiRequest) -> Response:
    """The branch has moved when this answers, although GitHub's status for it is 202."""
    head = commit_in(req.decode_body(_Update).expected_head_sha)
    merges = req.service.pulls.merges
    pull = (await written(req, lambda by: merges.update_branch(by, number_in(req), head))).pull
    url = f"{req.api_url}/pulls/{pull.number}"
    return req.answer({"message": "Updating pull request branch.", "url": url}, 202)


async def reviewers(req: ApiRequest) -> Response:
    pull = (await stored_pull(req)).pull
    return req.answer(shapes.of(req).requested(pull))


async def add_reviewers(req: ApiRequest) -> Response:
    logins = await _reviewers_in(req)
    requests = req.service.pulls.requests
    pull = (await written(req, lambda by: requests.ask(by, number_in(req), logins))).pull
    return req.answer(shapes.of(req).summary(pull), 201)


async def remove_reviewers(req: ApiRequest) -> Response:
    logins = await _reviewers_in(req)
    requests = req.service.pulls.requests
    pull = (await written(req, lambda by: requests.stop_asking(by, number_in(req), logins))).pull
    return req.answer(shapes.of(req).summary(pull))


async def _reviewers_in(req: ApiRequest) -> tuple[str, ...]:
    if len(req.body) > REVIEWERS_BYTES_MAX:
        raise too_large(REVIEWERS_BYTES_MAX)
    asked = req.decode_body(_Reviewers)
    owner = (await req.target()).owner_id
    teams = (each if "/" in each else f"{owner}/{each}" for each in asked.team_reviewers)
    return (*asked.reviewers, *teams)


async def issue(req: ApiRequest) -> Response:
    pull = (await stored_pull(req)).pull
    check_not_hidden(req, pull)
    return req.answer(shapes.of(req).issue(await _dated(req, pull)))


async def labels(req: ApiRequest) -> Response:
    """There never are any."""
    await stored_pull(req)
    return req.answer([])


async def refuse(feature: str, req: ApiRequest) -> Response:
    """Clients would take a 404 for a request that is not visible yet, and try again."""
    raise problem(
        "invalid-request", f"Validation Failed: gitquorum has no {feature}, so none were added."
    )

"""Asks for an automatic merge, cancels it, and lists a queue. GitHub has these only in GraphQL."""

from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.calls import merge_options_in, number_in, stored_pull, written
from api.github.request import ApiRequest
from api.problems import problem
from api.shared.pulls import commits_of
from api.shared.revisions import default_branch
from node.records.pulls.intents import CAUSES, last_ending, wish_of
from node.records.pulls.records import Pull
from node.service.github.values import Json
from node.service.pulls.queue.auto_merges import Progress
from node.service.pulls.reads import Judged


async def enable(req: ApiRequest) -> Response:
    await req.read_repository()
    pull = (await stored_pull(req)).pull
    options = await merge_options_in(req, wish_of(pull.intent) if pull.intent else pull.last_wish)
    await _check_has_reason_to_wait(req, pull)
    auto_merges = req.service.pulls.auto_merges
    pull = (await written(req, lambda by: auto_merges.ask(by, number_in(req), options))).pull
    return req.answer(shapes.of(req).summary(pull))


async def _check_has_reason_to_wait(req: ApiRequest, pull: Pull) -> None:
    """Renovate asks as soon as it has opened a pull request, and relies on this refusal of GitHub.
    If no rule waits for CI or for a reviewer, Renovate then waits for CI itself."""
    pulls = req.service.pulls
    register = req.register
    if any(rule.protection.statuses for rule in pulls.reader.rules(register, pull)):
        return
    commits = commits_of(req)
    judged = await pulls.reader.judged(register, pull, req.who, commits, is_automatic=True)
    if not (judged.judgment.unmet or judged.judgment.approvers):
        raise problem(
            "invalid-request",
            f"Pull request is in clean status: no rule of {pull.base} makes it wait for a status "
            "or an approval. Merge it directly.",
        )


async def disable(req: ApiRequest) -> Response:
    auto_merges = req.service.pulls.auto_merges
    pull = (await written(req, lambda by: auto_merges.cancel(by, number_in(req)))).pull
    return req.answer(shapes.of(req).summary(pull))


async def queue(req: ApiRequest) -> Response:
    base = req.query("base") or default_branch(req.register)
    entries = await req.service.pulls.auto_merges.entries(req.register, base)
    summaries = await shapes.summaries(req, [pull for pull, _ in entries])
    return req.answer(
        [
            summary | {"merge_queue_entry": _entry(progress)}
            for summary, (_, progress) in zip(summaries, entries, strict=True)
        ]
    )


def _entry(progress: Progress) -> Json:
    built = progress.candidate
    return {
        "position": progress.position,
        "state": _state_of(progress),
        "candidate": built and {"ref": built.branch, "sha": built.commit, "parent": built.parent},
    }


def _state_of(progress: Progress) -> str:
    if progress.has_failed or progress.has_conflict:
        return "unmergeable"
    if progress.has_passed:
        return "mergeable"
    return "awaiting_checks" if progress.candidate else "queued"


async def details(req: ApiRequest, pull: Pull, direct: Judged) -> Json:
    """Returns the fields that tell how far an automatic merge is, or why it has ended.
    ``direct`` is the judgment of the caller's direct merge."""
    auto_merges = req.service.pulls.auto_merges
    would_wait = await auto_merges.would_wait(req.register, direct, req.who, commits_of(req))
    progress = await auto_merges.describe(req.register, pull)
    entry = _entry(progress) if progress and progress.position else None
    ending = last_ending(pull)
    return {
        "auto_merge_would_wait": would_wait,
        "merge_queue_entry": entry,
        "auto_merge_ended": ending and {"cause": ending.cause, "reason": CAUSES[ending.cause]},
    }

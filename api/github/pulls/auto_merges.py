"""Asks for an automatic merge, and cancels it. GitHub has no such routes, but only mutations."""

from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.calls import merge_options_in, number_in, written
from api.github.request import ApiRequest
from api.problems import problem
from api.web.pulls.calls import commits_of
from node.github.values import Json
from node.pulls.intents import CAUSES, last_ending
from node.pulls.records import Pull
from node.service.pulls.reads import Judged


async def enable(req: ApiRequest) -> Response:
    options = await merge_options_in(req)
    await req.read_repository()
    await _check_has_reason_to_wait(req)
    auto_merges = req.service.pulls.auto_merges
    pull = (await written(req, lambda by: auto_merges.ask(by, number_in(req), options))).pull
    return req.answer(shapes.of(req).summary(pull))


async def _check_has_reason_to_wait(req: ApiRequest) -> None:
    """Renovate asks as soon as it has opened a pull request, and relies on this refusal of GitHub.
    If no rule waits for CI or for a reviewer, Renovate then waits for CI itself."""
    pulls = req.service.pulls
    register = req.register
    pull = (await pulls.reader.get(register, number_in(req))).pull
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


async def details(req: ApiRequest, pull: Pull, direct: Judged) -> Json:
    """Returns the fields that tell how far an automatic merge is, or why it has ended.
    ``direct`` is the judgment of the caller's direct merge."""
    auto_merges = req.service.pulls.auto_merges
    would_wait = await auto_merges.would_wait(req.register, direct, req.who, commits_of(req))
    progress = await auto_merges.describe(req.register, pull)
    entry = None
    if progress and progress.position:
        candidate = progress.candidate
        entry = {
            "position": progress.position,
            "candidate": candidate and {"ref": candidate.branch, "sha": candidate.commit},
        }
    ending = last_ending(pull)
    return {
        "auto_merge_would_wait": would_wait,
        "merge_queue_entry": entry,
        "auto_merge_ended": ending and {"cause": ending.cause, "reason": CAUSES[ending.cause]},
    }

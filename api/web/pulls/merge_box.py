"""The box that says what a pull request lacks, and that merges it (``pull_merge.html``).

It shows the service's judgment. Its forms name the head and the base that it has shown, so they
never act on a change that the viewer has not seen.
"""

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, cast, get_args

from starlette.responses import Response

from api.git.exchange import take_txn
from api.shared.pulls import caller_of, commits_of
from api.shared.revisions import default_branch
from api.web.forms import NotDone, check, redirect
from api.web.page_request import PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.auto_merge import AutoMerge, auto_merge_of
from api.web.pulls.choices import names_in
from api.web.pulls.forms import PullForm
from api.web.pulls.stacks import EndedBase, ended_base
from api.web.pulls.viewed import Viewed, number_of
from node.common.ports.errors import Busy, HistorySkipped
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.records.access.rules import client_of
from node.records.pulls.building import is_held
from node.records.pulls.commits import REBASED_MAX
from node.records.pulls.owners import wording
from node.records.pulls.people import is_among, may_be_asked
from node.records.pulls.picks import Kind, Original
from node.records.pulls.records import Method, Pull, Review
from node.records.pulls.requirements import (
    MergeFacts,
    Requirement,
    Unmet,
    allowed_methods,
    needs_squash,
    possible_methods,
    standing_verdicts,
)
from node.records.pulls.review_requests import as_guests_see
from node.records.pulls.stale import fingerprint
from node.service.pulls.merging import MergeOptions
from node.service.pulls.reads import Judged, head_tip, tip_of
from node.service.pulls.requests import Changes
from node.service.write.undo import NotRestored, restore_refs

_TOO_LONG = Unmet(
    Requirement.METHOD,
    f"Only a rebase can land, and the server rebases at most {REBASED_MAX} commits: "
    "rebase the branch yourself",
)


class Reviewer(NamedTuple):
    name: str
    review: Review | None
    """The verdict that stands, if there is one."""
    is_asked: bool
    has_access: bool
    counts: bool = False
    why_not: str = ""
    """Why an approval does not count. It is empty too while there is no result to approve."""
    why_never: str = ""
    """Why no approval by this reviewer would count."""


@dataclass(frozen=True, slots=True)
class Box:
    reviewers: Sequence[Reviewer] = ()
    is_judged: bool = False
    """Whether the pull request is open, and the node had the time to judge it."""
    unmet: Sequence[Unmet] = ()
    is_exempt: bool = False
    is_passing: bool = True
    can_update: bool = False
    """Whether the base has new commits that merge cleanly, and no rule forbids the update."""
    has_several_forks: bool = False
    """If so, the diff may not be the result, and an approval then counts only after an update."""
    owners: Sequence[wording.Row] = ()
    lacks_owners_file: bool = False
    has_moved_files: bool = False
    """Whether the merge changes a path that an approved diff does not list."""
    must_fast_forward: bool = False
    must_squash: bool = False
    methods: Sequence[Method] = ()
    """The methods that work with each button of the form."""
    commands: str = ""
    """The commands with which a conflict is resolved."""
    push_commands: str = ""
    """The commands with which a commit is added to a proposal."""
    merged_by: str = ""
    shows_rules: bool = False
    """A guest does not learn whom a rule exempts."""
    can_delete: bool = False
    picks: Sequence[tuple[Kind, Pull]] = ()
    ended_base: EndedBase | None = None
    other_base: str = ""
    """The base with which a closed pull request can be reopened, if its own was deleted."""
    is_held: bool = False
    """Whether this is a proposal that waits to be released for building."""
    can_release: bool = False
    auto: AutoMerge = field(default_factory=AutoMerge)

    @property
    def is_ready(self) -> bool:
        """Whether the box offers a direct merge."""
        return self.is_judged and not self.unmet and not self.auto.progress

    @property
    def counted(self) -> set[int]:
        """The IDs of the approvals that count, or that have counted for the merge."""
        return {each.review.id for each in self.reviewers if each.review and each.counts}

    @property
    def ignored(self) -> set[int]:
        """The IDs of the approvals that do not count."""
        return {each.review.id for each in self.reviewers if each.review and each.why_not}


async def box_of(req: PageRequest, view: Viewed) -> Box:
    pull = view.pull
    reader = req.service.pulls.reader
    if not pull.is_open:
        credential = pull.merged_by
        can_delete = view.viewer.may_write and not await req.service.pulls.branches.why_kept(
            req.register, pull, req.who
        )
        advice = req.service.pulls.advice
        merged_by = view.viewer.present(client_of(credential) or credential)
        return Box(
            reviewers=await _reviewers(req, view, None),
            merged_by=merged_by,
            shows_rules=req.has_role(req.register.repository),
            can_delete=can_delete,
            picks=await advice.picks_of(req.register, Original.of(pull)) if pull.evidence else (),
            other_base=await _other_base(req, pull),
        )

    try:
        judged = await reader.judged(req.register, pull, req.who, commits_of(req))
        auto = await auto_merge_of(req, view, judged)
    except Busy:  # the conversation is still worth showing, and a merge can still be cancelled
        progress = await req.service.pulls.auto_merges.describe(req.register, pull)
        return Box(await _reviewers(req, view, None), auto=AutoMerge(progress))
    facts, judgment = judged
    forks = facts.assessment.forks if facts.assessment else ()
    merges = bool(facts.assessment and facts.assessment.tree)
    is_behind = merges and facts.base not in forks and facts.head not in forks
    is_queued = bool(pull.intent and pull.intent.is_queued)
    has_conflict = bool(forks) and any(
        each.requirement is Requirement.CONFLICT for each in judgment.unmet
    )
    access = req.service.access.state
    releases = req.service.pulls.build_releases
    must_squash = needs_squash(access, req.who, facts)
    if not judgment.unmet:
        methods = allowed_methods(access, req.who, facts, view.size)
    else:
        methods = ["squash"] if must_squash else possible_methods(access, facts, view.size)
    unmet = judgment.unmet if methods else [*judgment.unmet, _TOO_LONG]
    return Box(
        reviewers=await _reviewers(req, view, judged),
        is_judged=True,
        ended_base=await ended_base(req, pull),
        unmet=auto.awaited if auto.progress else unmet,
        is_exempt=judgment.is_exempt,
        is_passing=judgment.is_passing,
        can_update=is_behind and not is_queued and not facts.is_head_protected,
        has_several_forks=len(forks) > 1,
        owners=wording.rows(judgment.owned),
        lacks_owners_file=judgment.lacks_owners_file,
        has_moved_files=bool(facts.assessment and facts.assessment.displaced),
        must_fast_forward=judgment.must_fast_forward,
        must_squash=must_squash,
        methods=methods,
        commands=_conflict_commands(facts) if has_conflict else "",
        is_held=is_held(pull),
        can_release=view.viewer.may_write and not releases.refusal(req.who, pull),
        push_commands=_push_commands(pull) if pull.proposal else "",
        auto=auto,
    )


async def _reviewers(req: PageRequest, view: Viewed, judged: Judged | None) -> list[Reviewer]:
    access = req.service.access.state
    pull = as_guests_see(access, view.pull) if view.viewer.is_guest else view.pull
    present = view.viewer.present
    groups = [present(each) for each in pull.reviewer_groups]
    asked = [*map(present, pull.reviewers), *groups]
    verdicts = {present(each.author): each for each in standing_verdicts(access, pull)}
    names = list(dict.fromkeys([*verdicts, *asked]))
    counted = [present(each) for each in pull.evidence.approvers] if pull.evidence else []
    ignored: Mapping[int, str] = {}
    barred = {}
    if judged:
        counted = list(judged.judgment.approvers)
        ignored = judged.judgment.ignored
    if judged and names and req.has_role(req.register.repository):
        with suppress(HistorySkipped):
            barred = await req.service.pulls.reader.barred(req.register, pull, req.who, names)

    reviewers = []
    for name in names:
        review = verdicts.get(name)
        reviewer = Reviewer(
            name,
            review,
            is_asked=name in asked,
            has_access=name in groups or may_be_asked(access, name, req.register.repository),
            counts=name in counted,
            why_not=ignored.get(review.id, "") if review else "",
            why_never="" if name in groups else barred.get(name, ""),
        )
        reviewers.append(reviewer)
    return reviewers


async def _other_base(req: PageRequest, pull: Pull) -> str:
    if pull.state != "closed" or tip_of(req.register, pull.base):
        return ""
    successor = await req.service.pulls.reader.base_of(req.register, pull.base)
    bases = successor, default_branch(req.register)
    return next((each for each in bases if each != pull.head and tip_of(req.register, each)), "")


def _conflict_commands(facts: MergeFacts) -> str:
    pull = facts.pull
    if pull.branch is None:
        return _push_commands(
            pull, shlex.join(("git", "pull", "--no-rebase", "origin", pull.base_ref))
        )
    if facts.is_head_protected:
        branch = ["--no-track", "-c", f"resolve-{pull.number}", f"origin/{pull.branch}"]
    else:
        branch = ["--", pull.branch] if pull.branch.startswith("-") else [pull.branch]
    commands = (
        ("git", "fetch", "origin"),
        ("git", "switch", *branch),
        ("git", "merge", f"origin/{pull.base}"),
    )
    return "\n".join(map(shlex.join, commands))


def _push_commands(proposal: Pull, change: str = "git commit") -> str:
    commands = (
        f"git fetch origin {proposal.head_ref}",
        "git switch --detach FETCH_HEAD",
        change,
        f"git push origin HEAD:{proposal.head_ref}",
    )
    return "\n".join(commands)


def back(req: PageRequest) -> Response:
    return redirect(f"{req.links.pull(number_of(req))}#merge")


async def _merge(req: PageRequest, form: PullForm) -> Response:
    options = _merge_options(form)
    await form.write(lambda caller: req.service.pulls.merges.merge(caller, number_of(req), options))
    return back(req)


async def _merge_when_ready(req: PageRequest, form: PullForm) -> Response:
    options = _merge_options(form)
    auto_merges = req.service.pulls.auto_merges
    # Only a page that shows no automatic merge has this form.
    ask = partial(auto_merges.ask, expects_none=True)
    await form.write(
        lambda caller: ask(caller, number_of(req), options),
        lambda pull: bool(pull.intent or pull.evidence),
    )
    return back(req)


async def _cancel_auto_merge(req: PageRequest, form: PullForm) -> Response:
    await form.write(
        lambda caller: req.service.pulls.auto_merges.cancel(caller, number_of(req)),
        lambda pull: pull.intent is None,
    )
    return back(req)


def _merge_options(form: PullForm) -> MergeOptions:
    method = form.get("method")
    if method not in get_args(Method):
        raise NotDone("Not done: choose a method.")
    return MergeOptions(
        cast(Method, method),
        head=form.get("head"),
        base=form.get("base"),
        title=form.get("title").strip() or None,
        message=form.get("body").strip() or None,
    )


async def _update(req: PageRequest, form: PullForm) -> Response:
    merges = req.service.pulls.merges
    shown = form.get("head"), form.get("base")
    await form.write(lambda caller: merges.update_branch(caller, number_of(req), *shown))
    return back(req)


async def _release(req: PageRequest, form: PullForm) -> Response:
    releases = req.service.pulls.build_releases
    await form.write(lambda caller: releases.release(caller, number_of(req), form.get("head")))
    return back(req)


async def _set_draft(is_draft: bool, req: PageRequest, form: PullForm) -> Response:
    requests = req.service.pulls.requests
    await form.write(
        lambda caller: requests.edit(caller, number_of(req), Changes(draft=is_draft)),
        lambda pull: pull.draft == is_draft,
    )
    return back(req)


async def _let_writers_push(is_allowed: bool, req: PageRequest, form: PullForm) -> Response:
    requests = req.service.pulls.requests
    await form.write(
        lambda caller: requests.edit(caller, number_of(req), Changes(writers_may_push=is_allowed)),
        lambda pull: pull.proposal is None or pull.proposal.writers_may_push == is_allowed,
    )
    return back(req)


async def _ask(req: PageRequest, form: PullForm) -> Response:
    names = names_in(form.get("reviewers"))
    await form.write(
        lambda caller: req.service.pulls.requests.ask(caller, number_of(req), names),
        lambda pull: any(_is_asked(req, pull, name) for name in names),
    )
    return back(req)


async def _stop_asking(req: PageRequest, form: PullForm) -> Response:
    requests = req.service.pulls.requests
    names = [form.get("reviewers")]
    await form.write(
        lambda caller: requests.stop_asking(caller, number_of(req), names),
        lambda pull: not _is_asked(req, pull, names[0]),
    )
    return back(req)


def _is_asked(req: PageRequest, pull: Pull, name: str) -> bool:
    asked = (*pull.reviewers, *pull.reviewer_groups)
    return is_among(req.service.access.state, name.lower(), asked)


async def _remove(req: PageRequest, form: PullForm) -> Response:
    removals = req.service.pulls.removals
    await form.write(lambda caller: removals.remove(caller, number_of(req)))
    return back(req)


async def _delete_branch(req: PageRequest, form: PullForm) -> Response:
    caller = caller_of(req, req.name)
    check(req, await req.service.pulls.branches.delete(caller, req.register, number_of(req)))
    return back(req)


async def restore_branch(req: PageRequest, form: PullForm) -> Response:
    """Creates the deleted branch again, at the head that the page has shown."""
    pull = (await req.service.pulls.reader.get(req.register, number_of(req))).pull
    tip = head_tip(req.register, pull)
    if form.get("head") != (tip or pull.head_oid):
        raise NotDone(f"Not done: the branch {pull.head} has changed meanwhile.", 409)
    if tip is None:
        update = RefUpdate(pull.head_ref, ZERO_OID, pull.head_oid)
        txn = take_txn(req.request.scope)
        try:
            check(req, await restore_refs(req.service.pushes, req.name, [update], req.by, txn))
        except NotRestored as error:
            raise NotDone(f"The branch {pull.head} was not restored: {error}.", 409) from error
    return back(req)


async def _change_base(req: PageRequest, form: PullForm) -> Response:
    requests = req.service.pulls.requests
    changes = Changes(base=form.get("to"), seen={"base": fingerprint(form.get("base"))})
    await form.write(
        lambda caller: requests.edit(caller, number_of(req), changes),
        lambda pull: pull.base != form.get("base"),
    )
    return back(req)


CHANGES: dict[str, pull_forms.Change] = {
    "merge": _merge,
    "auto-merge": _merge_when_ready,
    "cancel-auto-merge": _cancel_auto_merge,
    "update": _update,
    "release": _release,
    "ready": partial(_set_draft, False),
    "draft": partial(_set_draft, True),
    "let-writers-push": partial(_let_writers_push, True),
    "keep-writers-out": partial(_let_writers_push, False),
    "ask": _ask,
    "stop-asking": _stop_asking,
    "remove": _remove,
    "delete-branch": _delete_branch,
    "restore-branch": restore_branch,
    "change-base": _change_base,
}

"""The page that reverts a merged pull request or a commit, or copies it to another branch.

It tries the pick first, so that nobody types a description for one that git must do in a clone.
"""

import shlex
from functools import partial
from typing import NamedTuple, cast

from starlette.responses import Response

from api.problems import problem
from api.shared.jobs import jobs_of, run_page
from api.shared.revisions import Rev, default_branch
from api.web.forms import UNSENT, SubmittedForm, check, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.choices import branch_names
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import Viewer, number_of
from api.web.refs.offers import on_no_ref
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.pulls.edits import checked_title
from node.records.pulls.picks import Kind, Original, Pick, Picked, commands
from node.records.pulls.records import TITLE_LENGTH_MAX, Pull
from node.records.pulls.suggestions import Applied
from node.service.pulls.built_commits import ToNewPull, free_name
from node.service.pulls.reads import tip_of
from node.service.workers.pulls.jobs import PullJob


class _Source(NamedTuple):
    original: Original
    pull: Pull | None = None


class _ByHand(NamedTuple):
    """The commands before and after a conflict is resolved."""

    begin: str
    push: str
    new_pull: str = ""
    """The page that opens the pull request, unless the push does that."""


async def ask(req: PageRequest) -> Page:
    return await _page(req, UNSENT)


async def create(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"open": _open, "check": _check}, _page)


async def _open(req: PageRequest, form: PullForm) -> Response:
    kind = _kind(req)
    original = (await _source(req)).original
    built_commits = req.service.pulls.built_commits
    title = checked_title(form.get("title"))
    reason = form.get("body").strip()
    asked = Pick(kind, original.start, built_commits.identity(req.who), title, reason)

    async def build(register: Register, parent: str) -> Applied:
        picked = await _picked(req, register, original, asked, parent)
        if picked.applied is None:
            raise EditRefused("no pull request was opened")
        return picked.applied

    body = f"{original.link(kind)}\n\n{reason}".strip()
    base = form.get("base").strip()
    target = ToNewPull(base, original.topic(kind, base), title, body)
    delivered = await built_commits.deliver(form.next_caller(), target, build)
    check(req, delivered.outcome, "Send it again.")
    return redirect(req.links.pull(delivered.number))


async def _check(req: PageRequest, form: PullForm) -> Page:
    return await _page(req, SubmittedForm(form.fields))


async def _page(req: PageRequest, typed: SubmittedForm) -> Page:
    register = req.register
    kind = _kind(req)
    source = await _source(req)
    original = source.original
    base = typed.fields.get("base", req.query("base")).strip()
    if kind == "revert" and not base:
        has_base = source.pull and tip_of(register, source.pull.base)
        base = source.pull.base if source.pull and has_base else default_branch(register)

    picked = None
    if tip := tip_of(register, base):
        picked = await _picked(req, register, original, Pick(kind, original.start), tip)
    subject = source.pull.title if source.pull else picked.subject if picked else ""
    earlier = await req.service.pulls.advice.picks_of(register, original)
    return req.page(
        "pick.html",
        "Revert" if kind == "revert" else "Copy to another branch",
        status=typed.status,
        tab="pulls",
        viewer=Viewer(req),
        typed=typed,
        kind=kind,
        original=original,
        subject=subject,
        base=base,
        branches=branch_names(register),
        picked=picked,
        rivals=[
            pull for each, pull in earlier if each == kind and pull.is_open and pull.base == base
        ],
        fields={"title": _title(kind, subject), "body": "", **typed.fields},
        by_hand=_by_hand(req, original, base),
    )


def _kind(req: PageRequest) -> Kind:
    return cast(Kind, req.parts["kind"])


async def _source(req: PageRequest) -> _Source:
    if "number" in req.parts:
        pull = (await req.service.pulls.reader.get(req.register, number_of(req))).pull
        if pull.state == "merged" and not pull.evidence:
            reason = f"Pull request #{pull.number} was merged before its import: choose a commit."
            raise problem("content-absent", reason)
        if not pull.evidence:
            raise problem("content-absent", f"Pull request #{pull.number} has not been merged.")
        return _Source(Original.of(pull), pull)
    word = req.parts["commit"]
    found = await run_page(req, "archive", Rev(word, word))
    if not found.oid:
        raise problem("content-absent", f"There is no commit {word}.")
    if not await req.service.published.is_on_ref(req.register, Oid(found.oid)):
        raise problem("content-absent", f"Commit {on_no_ref(found.oid)}")
    return _Source(Original(Oid(found.oid)))


async def _picked(
    req: PageRequest, register: Register, original: Original, asked: Pick, onto: str
) -> Picked:
    commit = original.commit
    job_of = partial(PullJob, rev=commit, oid=commit, operation="pick", base=onto, pick=asked)
    result = await jobs_of(req).run(register, job_of)
    if result.picked is None:
        raise problem("content-absent", f"Not done: {result.refusal}.")
    return result.picked


def _title(kind: Kind, subject: str) -> str:
    words = " ".join("".join(each if each.isprintable() else " " for each in subject).split())
    return (f'Revert "{words}"' if kind == "revert" else words)[:TITLE_LENGTH_MAX]


def _by_hand(req: PageRequest, original: Original, base: str) -> _ByHand:
    kind = _kind(req)
    topic = free_name(req.register, original.topic(kind, base), ())
    begin = commands(kind, original, base, topic)
    if not req.service.pulls.built_commits.obstacle(req.register, req.who, topic):
        return _ByHand(begin, "git push origin HEAD", req.links.new_pull(topic, base))
    options = ("-o", f"description={original.link(kind)}")
    return _ByHand(
        begin, shlex.join(["git", "push", *options, "origin", f"HEAD:refs/for/{base}/{topic}"])
    )

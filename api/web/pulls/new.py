"""The page that opens a pull request, and shows what it will contain.
If the branch has an open pull request already, the page leads there."""

from collections.abc import Sequence
from itertools import chain

from markupsafe import Markup
from starlette.responses import RedirectResponse, Response

from api.shared.jobs import run_page
from api.shared.pulls import templates_of
from api.shared.revisions import Rev, default_branch
from api.web.browse.diffs import choices_of, layout_redirect
from api.web.forms import UNSENT, SubmittedForm, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.choices import branch_names, names_in
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import Viewer
from node.records.pulls.records import BODY_LENGTH_MAX, TITLE_LENGTH_MAX
from node.service.pulls.reads import tip_of
from node.service.pulls.requests import NewPull
from node.service.workers.html.job import PageResult
from node.service.workers.links import fits
from node.service.workers.pulls.jobs import Template


async def ask(req: PageRequest) -> Page | Response:
    head = req.parts["head"]
    base = req.parts["base"]
    chosen = req.query("head").strip(), req.query("base").strip()
    if chosen[0] and all(map(fits, chosen)):
        return RedirectResponse(req.links.new_pull(*chosen), 302)

    summaries = await req.service.pulls.reader.open_summaries(req.register)
    opened = [each for each in summaries if each.head == head and base in ("", each.base)]
    if opened:
        return RedirectResponse(req.links.pull(max(each.number for each in opened)), 302)
    return layout_redirect(req) or await _page(req, UNSENT)


async def create(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"open": _open, "preview": _preview}, _page)


async def _open(req: PageRequest, form: PullForm) -> Response:
    new = NewPull(
        title=form.get("title"),
        head=req.parts["head"],
        base=form.get("base").strip(),
        body=form.get("body"),
        draft=bool(form.get("is-draft")),
        reviewers=names_in(form.get("reviewers")),
    )
    done = await form.write(lambda caller: req.service.pulls.requests.open(caller, new))
    return redirect(req.links.pull(done.number))


async def _preview(req: PageRequest, form: PullForm) -> Page:
    return await _page(req, SubmittedForm(form.fields))


async def _page(req: PageRequest, typed: SubmittedForm) -> Page:
    register = req.register
    head = req.parts["head"]
    base = typed.fields.get("base", "").strip() or req.parts.get("base") or default_branch(register)
    head_oid = tip_of(register, head)
    base_oid = tip_of(register, base)
    preview = PageResult()
    if head_oid and base_oid:
        rev = Rev(head, head_oid)
        preview = await run_page(
            req, "proposal", rev, base=base, base_oid=base_oid, choices=choices_of(req)
        )

    summaries = await req.service.pulls.reader.open_summaries(register)
    templates = await templates_of(req)
    template = _chosen(templates, req.query("template"))
    title, body = _suggested(head, preview.message, template.body if template else "")
    # The diff's own links must keep a base that only the form has named.
    html = preview.html.decode().replace('href="?', f'href="{req.links.new_pull(head, base)}?')
    page = req.page(
        "pull_new.html",
        "New pull request",
        status=typed.status,
        tab="pulls",
        viewer=Viewer(req),
        typed=typed,
        head=head,
        base=base,
        missing=[name for name, oid in ((head, head_oid), (base, base_oid)) if name and not oid],
        existing=next((each for each in summaries if (each.head, each.base) == (head, base)), None),
        branches=branch_names(register),
        fields={"title": title, "body": body, **typed.fields},
        other_templates=[each.name for each in templates if each != template],
        can_open=bool(preview.commit) or preview.status != 200,
        preview=Markup(html),
    )
    page.has_diff = True
    return page


def _chosen(templates: Sequence[Template], name: str) -> Template | None:
    named = (each for each in templates if each.name.lower() == name.lower())
    defaults = (each for each in templates if each.is_default)
    return next(chain(named, defaults), None)


def _suggested(head: str, message: str, template: str) -> tuple[str, str]:
    """Like GitHub, takes the message of a sole commit, and otherwise the branch's name."""
    subject, _, body = message.partition("\n")
    if not subject:
        words = head.replace("-", " ").replace("_", " ")
        subject = words[:1].upper() + words[1:]
    title = " ".join("".join(each if each.isprintable() else " " for each in subject).split())
    description = "\n\n".join(filter(None, (template.rstrip(), body.strip())))
    return title[:TITLE_LENGTH_MAX], description[:BODY_LENGTH_MAX]

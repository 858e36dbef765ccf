"""The page of webhooks.
Like REST, it lists the hooks of the repositories and owners that the viewer administers."""

from starlette.responses import Response

from api.web import forms, page_request, paging, shown
from api.web.forms import UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.common.ports.errors import RepositoryAbsent
from node.records.access.edit import HookAbsent
from node.records.access.hooks.hook_events import EVENTS, PUSH
from node.records.access.hooks.hooks import Format, hook_name
from node.records.access.protection.protect import full_pattern
from node.records.access.rules import AccessRefused, Ruling

FORMATS: dict[str, Format | None] = {"gitquorum": None, "github": "github", "slack": "slack"}
EVENT_LABELS = {
    PUSH: "Pushes",
    "pull_request": "Pull requests",
    "pull_request_review": "Reviews",
    "pull_request_review_comment": "Comments on lines",
    "issue_comment": "Comments in conversations",
    "merge_group": "Candidates of the merge queue",
}


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    start = paging.start_of(req, "hooks")
    states = await req.service.hooks.states(req.by, after=start, limit=page_request.PAGE_ROWS)
    hooks = paging.Listed(
        "hooks" + paging.SUFFIX, start, [(each.name, each) for each in states], states.next or ""
    )
    # A rejected form repeats the hook's URL, which may contain a secret.
    secret = "url" in typed.fields
    return req.page(
        "admin_hooks.html",
        "Webhooks",
        status=typed.status,
        tab="admin",
        secret=secret,
        typed=typed,
        hooks=hooks,
        event_labels=EVENT_LABELS,
    )


async def change(req: PageRequest) -> Page | Response:
    return await forms.submit(
        req, {"add": _add, "test": _test, "hook": remove, "adopt": adopt}, show
    )


async def remove(req: PageRequest, fields: Fields) -> None:
    name = await shown_hook(req, fields, "webhook")
    message = (
        "The webhook is removed from all its repositories that you administer. "
        "Pending events are discarded."
    )
    forms.confirm(req, fields, f"Remove the webhook {name}", message)
    try:
        forms.check(req, await req.service.hooks.remove(req.by, name))
    except AccessRefused as refused:
        if refused.decision.answer is Ruling.HIDDEN:  # another request has already removed the hook
            raise HookAbsent(name) from refused
        raise


async def adopt(req: PageRequest, fields: Fields) -> None:
    name = await shown_hook(req, fields, "webhook")
    message = (
        "You then count as its creator. It keeps sending events to the address that its present "
        "creator chose, even if that account has no access."
    )
    forms.confirm(req, fields, f"Adopt the webhook {name}", message)
    forms.check(req, await req.service.hooks.adopt(req.by, name))


async def shown_hook(req: PageRequest, fields: Fields, noun: str) -> str:
    """Returns the name of the webhook or push mirror whose row the form came from."""
    name = fields.get("name", "")
    await req.service.access.try_refresh()
    hook = req.service.access.state.hook(hook_name(name))
    shown.require_same(fields, noun, hook and hook.since)
    return name


async def _add(req: PageRequest, fields: Fields) -> Page:
    """Adds a hook. The response shows the hook's secret, which is never shown again."""
    name = fields.get("name", "").strip()
    repos = fields.get("repos", "").lower().replace(",", " ").split()
    if fields.get("format") not in FORMATS:
        raise NotDone("Not done: choose a format.")
    url = fields.get("url", "").strip()
    refs = tuple(map(full_pattern, fields.get("refs", "").split()))
    # The hidden field tells a form without any checked box from one that has no boxes.
    events = [each for each in EVENTS if fields.get(each)] if "events" in fields else [PUSH]
    forms.check_token(req, fields)
    try:
        made = await req.service.hooks.add(
            req.by, name, url, repos, FORMATS[fields["format"]], events=events, refs=refs
        )
    except (AccessRefused, RepositoryAbsent) as refused:
        if isinstance(refused, AccessRefused) and refused.decision.answer is not Ruling.HIDDEN:
            raise
        raise NotDone(
            "Not done: one of the repositories does not exist, or you may not read it.", at="repos"
        ) from refused
    forms.check(
        req,
        made.outcome,
        then=f"If {name} appears in the list, remove it: its secret was never shown.",
    )
    return req.page(
        "secret.html", f"Webhook {name} added", status=201, tab="admin", secret=True, made=made
    )


async def _test(req: PageRequest, fields: Fields) -> None:
    name = fields.get("name", "")
    reception = await req.service.hooks.test(req.by, name)
    if not reception.ok:
        raise NotDone(f"The test of {name} failed: {reception.summary}.")

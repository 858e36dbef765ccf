"""The settings of a repository. Each form patches only what it is about, so it keeps what others have changed meanwhile.

Whatever can take a protection away asks for the token again. A new default branch can: the rule ``HEAD`` moves with it.
"""

import asyncio
from collections.abc import Mapping
from itertools import islice

from starlette.responses import Response

from api.problems import problem, shortened
from api.web import forms, keys
from api.web.forms import ROWS_MAX, Fields, NotDone, Typed
from api.web.page_request import Page, PageRequest
from node.access.edit import HookAbsent
from node.access.hooks import hook_name, patterns_of
from node.access.protect import ALWAYS, full_pattern
from node.access.records import Protection, RepositoryRecord
from node.access.rules import CLUSTER, Right, Ruling, roles_of
from node.ports.errors import AccessRefused

HEADS = "refs/heads/"


async def show(req: PageRequest, typed: Typed | None = None) -> Page:
    """It lists the hooks that REST lists: the viewer's own, or all for an admin of the cluster."""
    access, key, typed = req.service.access, req.name.key, typed or Typed()
    hooks = await req.service.hooks.states(req.by)  # this asks a majority for the newest records
    await access.require(req.by, Right.ADMIN, key)
    snapshot, today, refs = access.snapshot, access.today, req.register.refs
    roles = await asyncio.to_thread(lambda: list(islice(roles_of(snapshot, key, today), ROWS_MAX + 1)))
    branches = sorted(islice((ref.removeprefix(HEADS) for ref in refs if ref.startswith(HEADS)), ROWS_MAX + 1))
    return req.page(
        "settings.html",
        "Settings",
        status=typed.status,
        tab="settings",
        typed=typed,
        record=snapshot.repository(key),
        head=req.register.head.removeprefix(HEADS),
        branches=branches,
        always=ALWAYS,
        rules={**ALWAYS, **snapshot.repository(key).protect},
        roles=roles,
        hooks=[each for each in hooks if set(each.hook.repos) & set(patterns_of(key))][:ROWS_MAX],
        all_hooks=req.may(Right.ADMIN, CLUSTER),
        ROWS_MAX=ROWS_MAX,
    )


async def change(req: PageRequest) -> Page | Response:
    fields = await req.form()
    if (what := fields.get("do", "")) not in _CHANGES:
        raise problem("invalid-request", "The form cannot be read. Load its page again.")
    try:
        if req.service.access.open and what != "branch":
            raise NotDone("Not done: an open cluster does not have this setting.")
        with forms.refusals(req):
            asked = await _CHANGES[what](req, fields)
    except NotDone as why:
        return await show(req, Typed(fields, why))
    return asked or forms.onward(f"{req.links('settings')}?done={what}#{what}")


async def _describe(req: PageRequest, fields: Fields) -> Page | None:
    await _patch(req, {"about": forms.about_in(fields)})
    return None


async def _set_head(req: PageRequest, fields: Fields) -> Page | None:
    head, old = forms.branch_in(fields), req.register.head
    if head == old and not req.old:
        return None
    said = f"The rule for the default branch then no longer protects {old.removeprefix(HEADS)}."
    if asked := forms.question(req, fields, f"Make {head.removeprefix(HEADS)} the default branch", said, opens=True):
        return asked
    forms.check(req, await req.service.set_head(req.name, head, by=req.by))
    return None


async def _protect(req: PageRequest, fields: Fields) -> Page | None:
    """An empty list stays as it is, so such a patch opens nothing. Names may replace a rule, even one of a moment ago."""
    typed = fields.get("pattern", "").strip()
    lists = {how: names for how in ("push", "force") if (names := fields.get(how, "").lower().replace(",", " ").split())}
    try:
        RepositoryRecord(protect={full_pattern(typed): Protection(**{how: tuple(names) for how, names in lists.items()})})
    except ValueError as error:
        raise NotDone(f"Not done: {shortened(str(error), forms.SAID_LENGTH_MAX)}.") from error
    said = " ".join(f"Who may {how}: {', '.join(names)}." for how, names in lists.items())
    if lists and (asked := forms.question(req, fields, f"Set the rule for {typed}", said, opens=True)):
        return asked
    await _patch(req, {"protect": {full_pattern(typed): lists}})
    return None


async def _unprotect(req: PageRequest, fields: Fields) -> Page | None:
    pattern = fields.get("pattern", "")
    said = "The default rule applies again." if pattern in ALWAYS else "Other rules still apply."
    if asked := forms.question(req, fields, f"Remove the rule for {pattern.removeprefix(HEADS)}", said, opens=True):
        return asked
    await _patch(req, {"protect": {pattern: None}})
    return None


async def _end_hook(req: PageRequest, fields: Fields) -> Page | None:
    name = fields.get("name", "")
    hook_name(name)
    said = "It is removed from all its repositories. Pending events are discarded."
    if asked := forms.question(req, fields, f"Remove the webhook {name}", said):
        return asked
    try:
        forms.check(req, await req.service.hooks.remove(req.by, name))
    except AccessRefused as refused:
        if refused.decision.answer is Ruling.HIDDEN:  # somebody else was faster
            raise HookAbsent(name) from refused
        raise
    return None


async def _change_keys(req: PageRequest, fields: Fields) -> Page | None:
    return await keys.CHANGES[fields["do"]](req, req.name.key, fields)


async def _patch(req: PageRequest, patch: Mapping[str, object]) -> None:
    forms.check(req, await req.service.edit_access(req.by, {req.name.key: patch}))


_CHANGES = {
    "about": _describe,
    "branch": _set_head,
    "protect": _protect,
    "unprotect": _unprotect,
    "hook": _end_hook,
    **dict.fromkeys(keys.CHANGES, _change_keys),
}

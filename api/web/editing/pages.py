"""What the editor's pages share: the form that ends in a commit, and how it is shown again."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

from starlette.responses import Response

from api.web.editing import destinations
from api.web.editing.place import Place
from api.web.editing.saving import RESTORES, SEEN, Conflicted
from api.web.forms import NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.forms import PullForm
from node.records.access.rules import owns_lock
from node.service.workers.charsets import visible

type Change = Callable[[Place, PullForm], Awaitable[Page | Response]]
type Show = Callable[[Place, SubmittedForm], Awaitable[Page]]


async def submit(req: PageRequest, changes: Mapping[str, Change], show: Show) -> Page | Response:
    """After a conflict, the form applies to the newer commit."""
    place = await Place.of(req)

    async def run(change: Change, _: PageRequest, form: PullForm) -> Page | Response:
        try:
            return await change(place, form)
        except Conflicted as error:
            conflict = error.conflict
            fields = {**form.fields, "supersedes": form.get("draft")}
            fields |= {RESTORES: "yes"} if conflict.is_deleted else {SEEN: error.newer}
            if conflict.text is not None:
                fields["body"] = conflict.text
            if conflict.path and form.get("path") == place.path:
                fields["path"] = conflict.path
            why = NotDone(f"Not done: {conflict.reason}. {conflict.advice}", 409)
            return await show(place.at(conflict.path or place.path), SubmittedForm(fields, why))

    handlers = {name: partial(run, change) for name, change in changes.items()}
    return await pull_forms.submit(req, handlers, lambda _, typed: show(place, typed))


async def page(
    place: Place, template: str, title: str, typed: SubmittedForm, **values: Any
) -> Page:
    req = place.req
    offered = await destinations.offered(place)
    wanted = typed.fields.get("to")
    absence = "" if typed.fields else place.absence
    render = partial(
        req.page,
        template,
        visible(title),
        status=404 if absence else typed.status,
        absence=absence,
        tab="pulls" if place.pull else "files",
        place=place,
        typed=typed,
        fields=typed.fields,
        seen=typed.fields.get(SEEN, "") if typed.fields else place.shown,
        offered=offered,
        chosen=wanted if wanted in offered.values else next(iter(offered.values), ""),
        locked_by=_other_holder(place),
        **values,
    )
    made = await asyncio.to_thread(render)
    made.is_editor = True
    if place.tip and not place.pull:
        made.rev = place.links.rev
    return made


def _other_holder(place: Place) -> str:
    req = place.req
    lock = req.register.locks.get(place.path)
    if lock is None or owns_lock(req.service.access.state, req.who, lock.holder):
        return ""
    return req.service.locks.holder_of(lock)

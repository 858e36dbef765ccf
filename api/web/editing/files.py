"""The pages that edit or rename a file, create one, and delete one."""

from contextlib import suppress
from dataclasses import replace
from posixpath import basename, dirname

from starlette.responses import RedirectResponse, Response

from api.web.editing import pages
from api.web.editing.place import Place
from api.web.editing.saving import RESTORES, path_in, save, seen_in
from api.web.forms import UNSENT, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls.forms import PullForm
from node.common.ports.errors import EditRefused
from node.service.workers.editing.jobs import Delete, Opened, Preview, Save


async def ask_to_edit(req: PageRequest) -> Page | Response:
    place = await Place.of(req)
    return await _with_file(await place.pinned_at(req.query("at")), _editor)


async def edit(req: PageRequest) -> Page | Response:
    return await pages.submit(req, {"edit": _save, "rename": _save}, _editor)


async def ask_to_create(req: PageRequest) -> Page:
    return await _creator(await Place.of(req), UNSENT)


async def create(req: PageRequest) -> Page | Response:
    return await pages.submit(req, {"create": _save}, _creator)


async def ask_to_delete(req: PageRequest) -> Page | Response:
    return await _with_file(await Place.of(req), _deletion)


async def delete(req: PageRequest) -> Page | Response:
    return await pages.submit(req, {"delete": _delete}, _deletion)


async def _with_file(place: Place, show: pages.Show) -> Page | Response:
    """A folder or a submodule is shown instead."""
    try:
        result = await place.run("open", place.shown)
    except EditRefused:
        return RedirectResponse(place.back, 302)
    return await show(replace(place, is_absent=result.opened is None), UNSENT)


async def _save(place: Place, form: PullForm) -> Page | Response:
    path = path_in(place, form.fields)
    text = None if form.get("do") == "rename" else form.get("body")
    change = Save(path, text, restores=bool(form.get(RESTORES)))
    is_new = form.get("do") == "create"
    source = place.at("") if is_new else place
    if form.get("preview"):
        preview = await _preview(source, seen_in(form.fields), change)
        show = _creator if is_new else _editor
        return await show(place, SubmittedForm(form.fields), preview)

    subject = f"Update {basename(path)}"
    if is_new:
        subject = f"Add {basename(path)}"
    elif path != source.path:
        subject = f"Rename {source.path} to {path}"
    return await save(source, form, change, subject, path)


async def _delete(place: Place, form: PullForm) -> Response:
    subject = f"Delete {basename(place.path)}"
    return await save(place, form, Delete(), subject, dirname(place.path))


async def _editor(place: Place, typed: SubmittedForm, preview: Preview | None = None) -> Page:
    opened = await _opened(place, _seen(place, typed))
    is_outdated = place.shown != place.tip and opened != await _opened(place, place.tip)
    action = typed.fields.get("do") or ("rename" if opened.obstacle else "edit")
    return await pages.page(
        place,
        "edit_file.html",
        f"{'Rename' if action == 'rename' else 'Edit'} {place.path}",
        typed,
        action=action,
        opened=opened,
        is_outdated=is_outdated,
        path=typed.fields.get("path", place.path),
        text=typed.fields.get("body", "") if typed.fields else opened.text or "",
        preview=preview,
    )


async def _creator(place: Place, typed: SubmittedForm, preview: Preview | None = None) -> Page:
    return await pages.page(
        place,
        "edit_file.html",
        "New file",
        typed,
        action="create",
        opened=Opened(),
        is_outdated=False,
        path=typed.fields.get("path", place.path and f"{place.path}/"),
        text=typed.fields.get("body", ""),
        preview=preview,
    )


async def _deletion(place: Place, typed: SubmittedForm) -> Page:
    preview = None
    with suppress(EditRefused):  # only a text has a diff
        preview = await _preview(place, _seen(place, typed), Save(place.path, ""))
    title = f"Delete {place.path}"
    return await pages.page(place, "edit_deletion.html", title, typed, preview=preview)


async def _opened(place: Place, commit: str) -> Opened:
    """A form is shown again even if its file is gone."""
    with suppress(EditRefused):
        return (await place.run("open", commit)).opened or Opened()
    return Opened()


async def _preview(place: Place, commit: str, change: Save) -> Preview:
    req = place.req
    name = str(req.name)
    result = await place.run("preview", commit, change=change, repository=name, root=req.root)
    return result.preview


def _seen(place: Place, typed: SubmittedForm) -> str:
    return seen_in(typed.fields) if typed.fields else place.shown

"""Marks the files of the Files tab as viewed."""

import re
from collections.abc import Collection
from functools import partial

from starlette.responses import Response

from api.shared.jobs import run_job
from api.shared.revisions import Rev
from api.web.page_request import PageRequest, invalid_form
from api.web.pulls.diff_view import diff_in
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import Viewed, number_of
from node.records.pulls.commits import Diff
from node.records.pulls.viewed_files import FILES_MAX, KEY_PATTERN, Marks
from node.service.workers.pulls.jobs import PullJob

BUTTONS = ("viewed", "unviewed")
"""The fields that name files by their keys. A button sends one, and ``diff.js`` several."""

_KEY = re.compile(KEY_PATTERN)


async def of_viewer(req: PageRequest, view: Viewed, diff: Diff) -> Marks | None:
    """Returns ``None`` if the viewer cannot mark files."""
    service = req.service.viewed_files
    if not (view.viewer.may_comment and service.has_marks(req.who)):
        return None
    return await service.of(req.who, view.pull, diff, partial(_unchanged, req))


async def from_script(req: PageRequest, form: PullForm) -> Response:
    await change(req, form)
    return Response(status_code=204)


async def change(req: PageRequest, form: PullForm) -> None:
    diff = diff_in(form.get("fork"), form.get("head"))
    viewed, unviewed = (form.get(name).split()[:FILES_MAX] for name in BUTTONS)
    if diff is None or not all(map(_KEY.fullmatch, viewed + unviewed)):
        raise invalid_form()
    pull = (await req.service.pulls.reader.get(req.register, number_of(req))).pull
    unchanged = partial(_unchanged, req)
    await req.service.viewed_files.mark(
        req.by, req.register, pull, diff, unchanged, viewed=viewed, unviewed=set(unviewed)
    )


async def _unchanged(req: PageRequest, earlier: Diff, later: Diff) -> Collection[str]:
    job_of = partial(PullJob, operation="unchanged", base=later.fork, since=earlier)
    return (await run_job(req, job_of, Rev(later.head, later.head), "")).unchanged

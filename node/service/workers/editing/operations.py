"""Runs one ``EditJob`` in a worker."""

from node.service.workers.editing import changes, texts
from node.service.workers.editing.jobs import GONE, Add, EditJob, EditResult, Opened, Preview, Save
from node.service.workers.editing.path_rules import lfs_urls, path_rules, rules_for
from node.service.workers.editing.typed_files import TypedFile, lines_in
from node.service.workers.git import Git
from node.service.workers.html.diffs.words import marked
from node.service.workers.html.job import PageJob
from node.service.workers.html.markup import formats
from node.service.workers.html.rows import row_html, rows_of
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import types_of, valid
from node.service.workers.objects.operations import MESSAGE_LENGTH_MAX

ROWS_MAX = 2000
"""A preview shows this many rows of its diff."""


def run(git: Git, job: EditJob) -> EditResult:
    try:
        result = _answer(git, job)
    except Refused as refused:
        result = EditResult(refusal=valid(str(refused)[:MESSAGE_LENGTH_MAX]).removesuffix("."))
    except changes.Conflicting as conflicting:
        result = EditResult(conflict=conflicting.conflict)
    if job.change or result.refusal:
        result.cache_s = 0
    return result


def _answer(git: Git, job: EditJob) -> EditResult:
    types = types_of(git, [job.oid, job.base_oid])
    for oid in filter(None, (job.oid, job.base_oid)):
        if types.get(oid) != "commit":
            raise Refused(GONE)
    if isinstance(job.change, Add):
        for each in job.change.files:
            changes.check_typed_path(each.path)

    match job.operation:
        case "open":
            return EditResult(opened=_opened(git, job))
        case "preview":
            return EditResult(preview=_preview(git, job))
        case "large":
            return _large(git, job)
        case "commit":
            return EditResult(applied=changes.commit(git, job))


def _opened(git: Git, job: EditJob) -> Opened | None:
    entry = changes.file_at(git, job.oid, job.path)
    if entry is None:
        return None
    try:
        file = TypedFile.read(git, entry)
    except Refused as refused:
        return Opened(obstacle=str(refused))
    if rules_for(git, job.oid, job.path).is_large(job.path):
        return Opened(obstacle=".gitattributes puts it into Git LFS")
    return Opened(file.text, facts=file.facts, has_stand_ins=bool(file.stand_ins))


def _preview(git: Git, job: EditJob) -> Preview:
    change = job.change
    assert isinstance(change, Save)
    with changes.saving(change.path or "the file"):
        file = TypedFile.read(git, changes.file_at(git, job.oid, job.path))
        lines = lines_in(change.text or "")
    rows = list(rows_of(texts.diff(git, file.lines, lines, 3)))
    shown = rows[:ROWS_MAX]
    signs = "".join(row.sign for row in shown)
    html = "".join(map(row_html, shown, marked(signs, [row.text for row in shown]), strict=True))

    prose = b""
    if change.text and formats.is_rendered(change.path):
        place = job.folder, job.copy, job.rev, job.oid
        page = PageJob(*place, kind="files", repository=job.repository, root=job.root)
        prose = (formats.rendered(git, page, change.path, change.text) or "").encode(
            errors="replace"
        )
    return Preview(html, len(rows) - len(shown), prose)


def _large(git: Git, job: EditJob) -> EditResult:
    assert isinstance(job.change, Add)
    with path_rules(git, job.oid, job.change.files) as rules:
        large = tuple(each.path for each in job.change.files if rules.is_large(each.path))
    return EditResult(large=large, lfs_urls=lfs_urls(git, job.oid) if large else ())

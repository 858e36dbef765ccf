"""Renders the lines that replace some gaps of a file, for ``diff.js``."""

from itertools import chain

from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.html.diffs import context
from node.service.workers.html.diffs.layout import Layout
from node.service.workers.html.diffs.rendering import lines_of
from node.service.workers.html.diffs.syntax import Side, tokenize
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.rows import Row


def show(git: Git, job: PageJob) -> PageResult:
    """Returns one ``pre`` element for each of the job's gaps."""
    git.advise("show", f"{job.rev}:{job.path}")
    _, entry = git.locate(job)
    if not entry.is_file:
        raise Absent("The requested path is not a file.")
    if entry.size > context.FILE_BYTES_MAX:
        raise TooMuch
    blob = git.blob(entry.oid, context.FILE_BYTES_MAX)
    texts = context.lines_of(blob)

    expander = context.Expander()
    gaps = (Row("@", old, new, "", hidden=hidden) for old, new, hidden in job.gaps)
    blocks = [list(expander.expanded(gap, job.choices.expanded, texts)) for gap in gaps]
    numbers = sorted({row.new for row in chain(*blocks) if not row.hidden})
    side = Side(entry.oid, job.path, tuple(numbers))
    found, hurried = tokenize(git, [side] if numbers else [], {entry.oid: blob}, is_urgent=True)
    tokens = found.get(side, {})

    choices = job.choices
    layout = Layout(choices.file, len(texts), choices.is_split, job.commented, is_for_script=True)
    html = "".join(
        f"<pre>{layout.html(lines_of(rows, [tokens.get(row.new, []) for row in rows]))}</pre>"
        for rows in blocks
    )
    return PageResult(html=html.encode("utf-8", "replace"), hurried=hurried)

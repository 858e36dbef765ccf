"""The page of a folder: its entries with their last commits, and its README."""

from markupsafe import Markup

from node.workers.charsets import decode, is_binary
from node.workers.git import Entry, Git
from node.workers.html import submodules
from node.workers.html.job import PageJob, PageResult
from node.workers.html.last_commits import last_commits
from node.workers.html.markup import formats
from node.workers.html.rendering import render
from node.workers.jobs import RESULT_BYTES_MAX
from node.workers.readme import find_readme

ENTRIES_MAX = 1000
README_BYTES_MAX = 512 * 1024


def fill(git: Git, job: PageJob, result: PageResult) -> None:
    entries = sorted(git.entries(job.oid, *(("--", f"{job.path}/") if job.path else ())), key=lambda entry: entry.is_file)
    shown = entries[:ENTRIES_MAX]
    readme = find_readme(git, job.oid, entries)
    prose = _render_readme(git, job, readme, result) if readme else None
    linked = submodules.linked(git, job, shown)
    names = {entry.name for entry in shown}
    commits = last_commits(git, job, result.commit, names) if result.commit else {}
    result.unfinished = bool(result.commit and names - commits.keys())
    result.html = render(
        "folder.html",
        job,
        entries=shown,
        left_out=len(entries) - len(shown),
        commits=commits,
        submodules=linked,
        unfinished=result.unfinished,
        readme=readme,
        prose=prose,
        truncated=readme and readme.size > README_BYTES_MAX,
    )


def _render_readme(git: Git, job: PageJob, entry: Entry, result: PageResult) -> Markup | None:
    if is_binary(content := git.blob(entry.oid, README_BYTES_MAX)):
        return None
    text = decode(content)
    if formats.is_rendered(entry.path):
        prose = formats.rendered(git, job, entry.path, text)
        if prose is not None and len(prose) < RESULT_BYTES_MAX // 4:
            return prose
        result.hurried = prose is None
    return formats.plain(text)

"""Renders the page for a file, or for a folder with its entries' last commits and its README."""

import re
from dataclasses import dataclass
from functools import partial
from pathlib import PurePosixPath

from markupsafe import Markup
from msgspec.structs import replace

from node.common.text.sizes import decimal_size
from node.common.text.wording import counted
from node.service.workers.charsets import (
    SNIFF_BYTES,
    UTF_8,
    charset_of,
    decode,
    is_binary,
    text_of,
    visible,
)
from node.service.workers.git import Git, TooMuch
from node.service.workers.git_output import LINK, Entry
from node.service.workers.html import submodules
from node.service.workers.html.formatting import render
from node.service.workers.html.highlighting import file_lines, is_crlf
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.last_commits import last_commits
from node.service.workers.html.markup import formats
from node.service.workers.jobs import IMAGES, RESULT_BYTES_MAX
from node.service.workers.readme import find_readme

TEXT_BYTES_MAX = 1024**2
LINES_MAX = 15_000

_LFS = re.compile(
    rb"version https://git-lfs\.github\.com/spec/v1\noid sha256:[0-9a-f]{64}\nsize (\d{1,15})\n"
)

ENTRIES_MAX = 1000
README_BYTES_MAX = 512 * 1024


@dataclass(frozen=True, slots=True)
class Shown:
    """How a file is shown. Only one of the fields is set."""

    lines: list[Markup] | None = None
    prose: Markup | None = None
    image: bool = False
    instead: str = ""
    command: str = ""


def show(git: Git, job: PageJob) -> PageResult:
    git.advise("show", f"{job.rev}:{job.path}")
    commit, entry = git.locate(job)
    title = visible(f"{job.path or 'Files'} at {job.rev}")
    result = PageResult(title, commit=commit, is_file=entry.is_file, is_folder=entry.is_folder)
    if entry.is_folder:
        _folder(git, job, result)
    elif entry.is_file:
        _file(git, job, entry, result)
    else:
        result.html = submodules.show(git, job, entry)
    return result


def _file(git: Git, job: PageJob, entry: Entry, result: PageResult) -> None:
    content = git.sample(entry, TEXT_BYTES_MAX if entry.size <= TEXT_BYTES_MAX else SNIFF_BYTES)
    result.facts = decimal_size(entry.size)
    if content is None:
        most = decimal_size(TEXT_BYTES_MAX)
        said = (
            f"This file of {result.facts} is too large for a page, which shows texts of up to "
            f"{most}. Download it with Raw."
        )
        result.html = render(
            "file.html", job, entry=entry, shown=Shown(instead=said), document=False
        )
        return
    result.has_blame = bool(content) and not is_binary(content) and not is_too_long(entry, content)
    shown = _without_lines(git, job, entry, content)
    document = formats.is_rendered(entry.name)
    if shown is None:
        lines, hurried = file_lines(decode(content), entry.name, git.budget.work_left_s)
        result.hurried = hurried or (document and not job.source)
        result.facts = facts_of(entry, content, len(lines))
        shown = Shown(lines)
    result.html = render("file.html", job, entry=entry, shown=shown, document=document)


def _without_lines(git: Git, job: PageJob, entry: Entry, content: bytes) -> Shown | None:
    if entry.mode == LINK:
        return Shown(instead=f"This is a symbolic link to {visible(text_of(content[:1000]))}")
    if large := _LFS.fullmatch(content):
        git.advise("lfs", "pull", f"--include={job.path}")
        said = f"This file of {decimal_size(int(large[1]))} is stored by Git LFS."
        return Shown(instead=f"{said} Download it with Raw, or run in a clone:", command=git.advice)
    if PurePosixPath(entry.name).suffix.lower() in IMAGES and not job.source:
        return Shown(image=True)
    if not content:
        return Shown(instead="This file is empty.")
    size = decimal_size(entry.size)
    if is_binary(content):
        return Shown(instead=f"This is a binary file of {size}. Download it with Raw.")
    if is_too_long(entry, content):
        most = f"{decimal_size(TEXT_BYTES_MAX)} and {LINES_MAX:,} lines"
        said = f"This text of {size} is too long for a page, which shows up to {most}."
        return Shown(instead=f"{said} Download it with Raw, or run in a clone:", command=git.advice)
    if job.source or not formats.is_rendered(entry.name):
        return None
    prose = formats.rendered(git, job, job.path, decode(content))
    return None if prose is None else Shown(prose=prose)


def is_too_long(entry: Entry, content: bytes) -> bool:
    return entry.size > TEXT_BYTES_MAX or content.count(b"\n") > LINES_MAX


def facts_of(entry: Entry, content: bytes, lines: int) -> str:
    """Summarizes the file.
    Includes the encoding unless it is UTF-8, because the encoding may be a guess."""
    facts = f"{counted(lines, 'line')}, {decimal_size(entry.size)}, {charset_of(content)}"
    facts = facts.removesuffix(f", {UTF_8}")
    return f"{facts}, CRLF" if is_crlf(decode(content)) else facts


def _folder(git: Git, job: PageJob, result: PageResult) -> None:
    entries, complete = git.children(job.oid, job.path)
    if not complete:
        raise TooMuch
    entries.sort(key=lambda entry: entry.is_file)
    shown = entries[:ENTRIES_MAX]
    readme = find_readme(git, job.oid, entries)
    prose = _render_readme(git, job, readme, result) if readme else None
    linked = submodules.linked(git, job, shown)
    names = {entry.name for entry in shown}
    rendered = partial(
        render,
        "folder.html",
        job,
        entries=shown,
        left_out=len(entries) - len(shown),
        submodules=linked,
        readme=readme,
        prose=prose,
        truncated=readme and readme.size > README_BYTES_MAX,
    )
    git.budget.preview = lambda: replace(result, html=rendered(commits={}, unfinished=False))
    commits = last_commits(git, job, result.commit, names) if result.commit else {}
    result.unfinished = bool(result.commit and names - commits.keys())
    result.html = rendered(commits=commits, unfinished=result.unfinished)


def _render_readme(git: Git, job: PageJob, entry: Entry, result: PageResult) -> Markup | None:
    content = git.blob(entry.oid, README_BYTES_MAX)
    if is_binary(content):
        return None
    text = decode(content)
    if formats.is_rendered(entry.path):
        prose = formats.rendered(git, job, entry.path, text)
        if prose is not None and len(prose) < RESULT_BYTES_MAX // 4:
            return prose
        result.hurried = prose is None
    return formats.plain(text)

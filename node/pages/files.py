"""A folder with its README, or a file."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import PurePosixPath

from markupsafe import Markup

from node.pages import markdown
from node.pages.colours import file_lines
from node.pages.git import COMMIT_FIELDS, COMMIT_FORMAT, LINK, Commit, Entry, Git, commits_of
from node.pages.html import TIME_MAX_S, counted, day, size, text_of, visible
from node.pages.jobs import HTML_BYTES_MAX, IMAGES, Job, Made
from node.pages.rendering import links_of, render

ENTRIES_MAX = 1000
WALK_S = 0.15
"""How long ``git log`` looks for the last change of each file."""
TEXT_BYTES_MAX, LINES_MAX = 1024**2, 15_000
SNIFF_BYTES = 8000
"""Git calls a file binary if it has a NUL so early."""

_README = re.compile(r"readme(\.(md|markdown|txt|rst))?", re.IGNORECASE)
_LFS = re.compile(rb"version https://git-lfs\.github\.com/spec/v1\noid sha256:[0-9a-f]{64}\nsize (\d{1,15})\n")


@dataclass(frozen=True, slots=True)
class Shown:
    """How a file is shown. One field is set."""

    lines: list[Markup] | None = None
    prose: Markup | None = None
    image: bool = False
    instead: str = ""
    command: str = ""


def make(git: Git, job: Job) -> Made:
    git.advise("show", f"{job.rev}:{job.path}")
    commit, entry = git.place(job)
    made = Made(visible(f"{job.path or 'Files'} at {job.rev}"), commit=commit, is_file=entry.is_file)
    if entry.is_folder:
        _folder(git, job, entry, made)
    elif entry.is_file:
        _file(git, job, entry, made)
    else:
        said = f"This is a submodule: commit {entry.oid[:12]} of another repository. In a clone, type:"
        git.advise("submodule", "update", "--init", "--", job.path)
        made.html = render("instead.html", job, said=said, command=git.advice)
    return made


# ---------------------------------------------------------------- a folder


def _folder(git: Git, job: Job, folder: Entry, made: Made) -> None:
    entries = sorted(git.entries(folder.oid), key=lambda entry: entry.is_file)
    changes = LastChanges(job.path, {entry.name for entry in entries[:ENTRIES_MAX]})
    if made.commit:
        where = ("--", f"{job.path}/") if job.path else ()
        words = ("log", COMMIT_FORMAT.replace("=", "=%x01", 1), "--name-only", "--no-renames", "-z", made.commit, *where)
        _, whole = git.some(*words, for_s=WALK_S, enough=changes.take)
        if whole:
            changes.end()
    readmes = sorted((entry for entry in entries if entry.is_file and _README.fullmatch(entry.name)), key=_not_markdown)
    readme = _readme(git, job, readmes[0], made) if readmes and readmes[0].mode != LINK else None
    made.hurried |= bool(made.commit and changes.wanted)
    rows = [(entry, f"{job.path}/{entry.name}".lstrip("/"), changes.found.get(entry.name)) for entry in entries[:ENTRIES_MAX]]
    left_out = len(entries) - len(rows)
    made.html = render("folder.html", job, rows=rows, left_out=left_out, changes=changes, readme=readme, readmes=readmes)


class LastChanges:
    """Reads ``git log --name-only -z`` as it comes, until it has met every name of a folder."""

    def __init__(self, folder: str, names: set[str]) -> None:
        self.wanted = names
        self.found: dict[str, Commit] = {}
        self.first: Commit | None = None
        self._last: Commit | None = None
        self._prefix = f"{folder}/" if folder else ""
        self._rest = b""
        self._head: list[bytes] = []

    @property
    def reached(self) -> str:
        """For the names that it has not met."""
        if self._last is None:
            return ""
        at = datetime.fromtimestamp(min(self._last.committed_at, TIME_MAX_S), UTC)
        now = datetime.now(UTC)
        return f"{day(at, now) if (now - at).days < 60 else f'{at:%B %Y}'} or earlier"

    def take(self, piece: bytes) -> bool:
        *fields, self._rest = (self._rest + piece).split(b"\0")
        for field in fields:
            if self._head or re.fullmatch(rb"\x01[0-9a-f]{40}", field):
                self._take_head(field)
            elif self._last is not None:
                self._take_path(text_of(field))
        return not self.wanted

    def end(self) -> None:
        """What a whole log has not named came with a merge. Its date is not known."""
        self.wanted, self._last = set(), None

    def _take_head(self, field: bytes) -> None:
        self._head.append(field)
        if len(self._head) > COMMIT_FIELDS:  # the last is git's own end of the head
            (self._last,) = commits_of(b"\0".join(self._head)[1:])
            self.first, self._head = self.first or self._last, []

    def _take_path(self, path: str) -> None:
        name = path.removeprefix("\n").removeprefix(self._prefix).partition("/")[0]
        if name in self.wanted and self._last is not None:
            self.wanted.remove(name)
            self.found[name] = self._last


def _readme(git: Git, job: Job, entry: Entry, made: Made) -> Markup | None:
    if entry.size > TEXT_BYTES_MAX // 2 or is_binary(content := git.blob(entry.oid, TEXT_BYTES_MAX)):
        return None
    prose = None if _not_markdown(entry) else markdown.rendered(text_of(content), links_of(job), job.path)
    if prose is not None and len(prose) < HTML_BYTES_MAX // 4:
        return prose
    made.hurried |= prose is None and not _not_markdown(entry)
    return Markup('<pre class="plain">{}</pre>').format(visible(text_of(content[: TEXT_BYTES_MAX // 4]).replace("\r\n", "\n")))


def _not_markdown(entry: Entry) -> bool:
    return not entry.name.lower().endswith((".md", ".markdown"))


# ---------------------------------------------------------------- a file


def _file(git: Git, job: Job, entry: Entry, made: Made) -> None:
    content = git.blob(entry.oid, TEXT_BYTES_MAX if entry.size <= TEXT_BYTES_MAX else SNIFF_BYTES)
    made.facts, made.binary = size(entry.size), is_binary(content)
    shown = _without_lines(git, job, entry, content)
    if shown is None:
        lines, made.hurried = file_lines(text_of(content), entry.name)
        made.facts, shown = f"{counted(len(lines), 'line')}, {made.facts}", Shown(lines)
    made.html = render("file.html", job, entry=entry, shown=shown, markdown=not _not_markdown(entry))


def _without_lines(git: Git, job: Job, entry: Entry, content: bytes) -> Shown | None:
    if entry.mode == LINK:
        return Shown(instead=f"This is a symbolic link to {visible(text_of(content[:1000]))}")
    if large := _LFS.fullmatch(content):
        git.advise("lfs", "pull", f"--include={job.path}")
        return Shown(
            instead=f"This file of {size(int(large[1]))} is stored by Git LFS. Raw has it; in a clone, type:",
            command=git.advice,
        )
    if PurePosixPath(entry.name).suffix.lower() in IMAGES and not job.source:
        return Shown(image=True)
    if not content:
        return Shown(instead="This file is empty.")
    if is_binary(content):
        return Shown(instead=f"This is a binary file of {size(entry.size)}. Raw downloads it.")
    if entry.size > TEXT_BYTES_MAX or content.count(b"\n") > LINES_MAX:
        return Shown(
            instead=f"This text of {size(entry.size)} is too long for a page. Raw has it; in a clone, type:", command=git.advice
        )
    folder = job.path.rpartition("/")[0]
    prose = None if job.source or _not_markdown(entry) else markdown.rendered(text_of(content), links_of(job), folder)
    return None if prose is None else Shown(prose=prose)


def is_binary(content: bytes) -> bool:
    return b"\0" in content[:SNIFF_BYTES]

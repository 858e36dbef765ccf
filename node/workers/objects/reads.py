"""Files, folders and single objects."""

from base64 import encodebytes
from codecs import getincrementaldecoder
from contextlib import suppress

from node.workers.git import LINK, SUBMODULE, Absent, Entry, Git, TooMuch, Unreadable, entries_of
from node.workers.html.folders import find_readme, follow_symlinks
from node.workers.jobs import Job, Made
from node.workers.objects import shapes
from node.workers.objects.calls import Call, Refused
from node.workers.objects.lookup import parse, types_of, valid
from node.workers.objects.shapes import Json, made_of

CONTENT_BYTES_MAX = 1024**2
BLOB_BYTES_MAX = 6 * 1024**2
FOLDER_ENTRIES_MAX = 1000
LISTING_BYTES_MAX = 12 * 1024**2
"""The most output read from ``git ls-tree``, which prints 62 bytes and the path for each entry."""


def contents(git: Git, job: Job, call: Call) -> Made:
    _, entry = git.place(job)
    if not entry.is_folder:
        return _file(git, job, call, follow_symlinks(git, job, entry) or entry)
    listed = [shapes.content(call, job.rev, each) for each in _children(git, job)[:FOLDER_ENTRIES_MAX]]
    return made_of(shapes.content(call, job.rev, entry) | {"entries": listed} if call.media == "object" else listed)


def readme(git: Git, job: Job, call: Call) -> Made:
    if not git.place(job)[1].is_folder or not (entry := find_readme(git, job, _children(git, job))):
        raise Absent("There is no README.")
    return _file(git, job, call, entry)


def blob(git: Git, job: Job, call: Call) -> Made:
    entry = git.object(_typed(git, job, "blob"), job.rev)
    if call.media == "raw":
        return _raw(git, entry)
    if entry.size > BLOB_BYTES_MAX:
        raise Refused(f"The blob is larger than {BLOB_BYTES_MAX} bytes: send Accept: application/vnd.github.raw.")
    return made_of({**shapes.pointer(call, "blob", entry.oid), "node_id": entry.oid, "size": entry.size} | _base64(git, entry))


def tree(git: Git, job: Job, call: Call) -> Made:
    _, top = git.place(job)
    if not top.is_folder:
        raise Refused(f"{job.rev} is not a tree or a commit.")
    oid = git.whole("rev-parse", f"{top.oid}^{{tree}}").decode().strip()
    output, whole = git.some("ls-tree", "-z", "-l", *(("-r", "-t") if call.recursive else ()), oid, bytes_max=LISTING_BYTES_MAX)
    if not whole and len(output) < LISTING_BYTES_MAX:
        raise TooMuch
    entries = [_tree_entry(call, entry) for entry in entries_of(output)]
    return made_of({**shapes.pointer(call, "tree", oid), "tree": entries, "truncated": not whole})


def git_commit(git: Git, job: Job, call: Call) -> Made:
    return made_of(shapes.git_commit(call, *parse(git, [git.commit_id(job.oid, job.rev)])))


def tag(git: Git, job: Job, call: Call) -> Made:
    return made_of(shapes.tag(call, *parse(git, [_typed(git, job, "tag")])))


def refs(git: Git, job: Job, call: Call) -> Made:
    return made_of(_refs(git, call))


def ref(git: Git, job: Job, call: Call) -> Made:
    return made_of(_refs(git, call)[0])


def _refs(git: Git, call: Call) -> list[Json]:
    types = types_of(git, (oid for name, oid in call.refs if not name.startswith("refs/heads/")))
    return [shapes.ref(call, name, types.get(oid, "commit"), oid) for name, oid in call.refs]


def _typed(git: Git, job: Job, kind: str) -> str:
    for oid, found in types_of(git, [job.oid]).items():
        if found == kind:
            return oid
    raise Absent(f"There is no {kind} {job.rev}.")


def _children(git: Git, job: Job) -> list[Entry]:
    output, whole = git.some("ls-tree", "-z", "-l", job.oid, *(("--", f"{job.path}/") if job.path else ()), bytes_max=1024**2)
    entries = entries_of(output)
    if not whole and len(entries) < FOLDER_ENTRIES_MAX:
        raise TooMuch
    return entries


def _file(git: Git, job: Job, call: Call, entry: Entry) -> Made:
    shown = shapes.content(call, job.rev, entry)
    if entry.mode == SUBMODULE:
        return made_of(shown | {"submodule_git_url": _submodule_url(git, job, entry.path)})
    if call.media == "raw":
        return _raw(git, entry)
    if entry.mode == LINK:
        return made_of(shown | {"target": git.blob(entry.oid, 4096).decode(errors="replace")})
    return made_of(shown | (_base64(git, entry) if entry.size <= CONTENT_BYTES_MAX else {"content": "", "encoding": "none"}))


def _raw(git: Git, entry: Entry) -> Made:
    """Describes a raw file for the node to stream. Only text is declared as UTF-8: clients would corrupt other content."""
    content, charset = git.blob(entry.oid, CONTENT_BYTES_MAX), ""
    with suppress(UnicodeDecodeError):
        if "\0" not in getincrementaldecoder("utf-8")().decode(content, final=len(content) == entry.size):
            charset = "utf-8"
    return Made(oid=entry.oid, is_file=True, charset=charset)


def _base64(git: Git, entry: Entry) -> Json:
    return {"content": encodebytes(git.whole("cat-file", "blob", entry.oid)).decode(), "encoding": "base64"}


def _submodule_url(git: Git, job: Job, path: str) -> str:
    with suppress(Unreadable):  # the file is absent or malformed
        output = git.whole("config", "--no-includes", f"--blob={job.oid}:.gitmodules", "--list", "-z")
        settings = dict(line.partition("\n")[::2] for line in output.decode(errors="replace").split("\0"))
        for key, value in settings.items():
            if key.endswith(".path") and value == path:
                return settings.get(f"{key.removesuffix('.path')}.url", "")
    return ""


def _tree_entry(call: Call, entry: Entry) -> Json:
    kind = shapes.type_of(entry.mode)
    shown: Json = {"path": valid(entry.path), "mode": entry.mode, "type": kind, "sha": entry.oid}
    if kind == "blob":
        shown["size"] = entry.size
    if kind != "commit":
        shown |= shapes.pointer(call, kind, entry.oid)
    return shown

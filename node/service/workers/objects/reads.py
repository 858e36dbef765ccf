"""Serves the REST requests that read files, folders and single objects."""

from base64 import encodebytes
from codecs import getincrementaldecoder
from contextlib import suppress

from node.service.github.values import Json, escaped
from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.git_output import LINK, SUBMODULE, Entry, Header
from node.service.workers.objects import shapes
from node.service.workers.objects.calls import Call, CallResult, Refused
from node.service.workers.objects.lookup import headers_of, parse, types_of, valid
from node.service.workers.objects.shapes import result_of
from node.service.workers.readme import find_readme, follow_symlinks
from node.service.workers.submodules import submodules_of

CONTENT_BYTES_MAX = 1024**2
BLOB_BYTES_MAX = 6 * 1024**2
FOLDER_ENTRIES_MAX = 1000


def contents(git: Git, call: Call) -> CallResult:
    _, entry = git.locate(call)
    if not entry.is_folder:
        return _file(git, call, follow_symlinks(git, call.oid, entry) or entry)

    children = _children(git, call)[:FOLDER_ENTRIES_MAX]
    urls = _submodule_urls(git, call) if any(each.mode == SUBMODULE for each in children) else {}
    listed = [shapes.content(call, call.rev, each, urls.get(each.path, "")) for each in children]
    # A folder's listing shows a submodule as a file, as GitHub documents.
    listed = [each | {"type": "file"} if each["type"] == "submodule" else each for each in listed]
    if call.media == "object":
        return result_of(shapes.content(call, call.rev, entry) | {"entries": listed})
    return result_of(listed)


def readme(git: Git, call: Call) -> CallResult:
    _, located = git.locate(call)
    entry = find_readme(git, call.oid, _children(git, call)) if located.is_folder else None
    if not entry:
        raise Absent("There is no README.")
    return _file(git, call, entry)


def blob(git: Git, call: Call) -> CallResult:
    found = _typed(git, call, "blob")
    entry = Entry("100644", found.oid, found.size, "")
    if call.media == "raw":
        return _raw(git, entry)
    if entry.size > BLOB_BYTES_MAX:
        raise Refused(
            f"The blob is larger than {BLOB_BYTES_MAX} bytes. Request it with Accept: "
            "application/vnd.github.raw."
        )
    shown = {**shapes.pointer(call, "blob", entry.oid), "node_id": entry.oid, "size": entry.size}
    return result_of(shown | _base64(git, entry))


def git_commit(git: Git, call: Call) -> CallResult:
    (parsed,) = parse(git, [git.commit_id(call.oid, call.rev)])
    return result_of(shapes.git_commit(call, parsed))


def tag(git: Git, call: Call) -> CallResult:
    (parsed,) = parse(git, [_typed(git, call, "tag").oid])
    return result_of(shapes.tag(call, parsed))


def refs(git: Git, call: Call) -> CallResult:
    return result_of(_refs(git, call))


def ref(git: Git, call: Call) -> CallResult:
    return result_of(_refs(git, call)[0])


def tags(git: Git, call: Call) -> CallResult:
    """Omits tags that point to blobs or trees, because they have no commit to link to."""

    def shown(name: str, oid: str) -> Json:
        archives = {
            f"{form}_url": f"{call.api_url}/{form}/{escaped(name)}"
            for form in ("zipball", "tarball")
        }
        return shapes.short_ref(call.api_url, name, oid) | archives | {"node_id": name}

    types = types_of(git, (oid for _, oid in call.refs))
    return result_of(
        [shown(name, oid) for name, oid in call.refs if types.get(oid, "commit") == "commit"]
    )


def _refs(git: Git, call: Call) -> list[Json]:
    types = types_of(git, (oid for name, oid in call.refs if not name.startswith("refs/heads/")))
    return [shapes.ref(call, name, types.get(oid, "commit"), oid) for name, oid in call.refs]


def _typed(git: Git, call: Call, kind: str) -> Header:
    for found in headers_of(git, [call.oid]):
        if found.kind == kind:
            return found
    raise Absent(f"There is no {kind} {call.rev}.")


def _children(git: Git, call: Call) -> list[Entry]:
    entries, complete = git.children(call.oid, call.path, bytes_max=1024**2)
    if not complete and len(entries) < FOLDER_ENTRIES_MAX:
        raise TooMuch
    return entries


def _submodule_urls(git: Git, call: Call) -> dict[str, str]:
    return {path: submodule.url for path, submodule in submodules_of(git, call.oid).items()}


def _file(git: Git, call: Call, entry: Entry) -> CallResult:
    if entry.mode == SUBMODULE:
        url = _submodule_urls(git, call).get(entry.path, "")
        return result_of(
            shapes.content(call, call.rev, entry, url) | {"submodule_git_url": valid(url)}
        )
    shown = shapes.content(call, call.rev, entry)
    if call.media == "raw":
        return _raw(git, entry)
    if entry.mode == LINK:
        return result_of(shown | {"target": git.blob(entry.oid, 4096).decode(errors="replace")})
    if entry.size > CONTENT_BYTES_MAX:
        return result_of(shown | {"content": "", "encoding": "none"})
    return result_of(shown | _base64(git, entry))


def _raw(git: Git, entry: Entry) -> CallResult:
    """Returns the id, size and charset of a file to stream.
    A binary file gets no charset, or clients would corrupt it."""
    content = git.sample(entry, CONTENT_BYTES_MAX)
    if content is None:
        return CallResult(oid=entry.oid, raw=True, size_bytes=entry.size)
    charset = ""
    with suppress(UnicodeDecodeError):
        decoder = getincrementaldecoder("utf-8")()
        text = decoder.decode(content, final=len(content) == entry.size)
        if "\0" not in text:
            charset = "utf-8"
    return CallResult(oid=entry.oid, raw=True, size_bytes=entry.size, charset=charset)


def _base64(git: Git, entry: Entry) -> Json:
    content = git.blob(entry.oid, BLOB_BYTES_MAX)
    return {"content": encodebytes(content).decode(), "encoding": "base64"}

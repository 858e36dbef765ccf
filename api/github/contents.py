"""Files, commits, merges, archives and Git objects."""

import re
from datetime import UTC, datetime

from msgspec import Struct
from starlette.responses import RedirectResponse, Response
from starlette.types import ASGIApp

from api.github.pushes import branch_ref, store, write_ref
from api.github.request import JSON, NO_REV, ApiRequest
from api.github.root import not_offered
from api.problems import problem
from api.shared.downloads import ARCHIVES, TEXT, Blob, download, download_archive
from api.shared.jobs import run_page
from api.shared.revisions import Rev
from node.protocol.model.ids import RefName
from node.protocol.model.object_format import OID_PATTERN
from node.service.workers.git import literal_pattern
from node.service.workers.objects.calls import CallResult, NewMerge
from node.service.workers.revisions import link_name

COMMIT_FILES = 300
"""GitHub's page size for the files of a commit."""
COMPARED_COMMITS = 250
"""GitHub's page size for the commits of a comparison."""

_AS_TEXT = ("diff", "patch")
_DOWNLOAD = re.compile(rf"(.+\.\.\.{OID_PATTERN})\.(diff|patch)")
"""Matches the end of a comparison's ``diff_url`` or ``patch_url``."""
_BELOW_COMMIT = re.compile(
    ".+/(comments|branches-where-head|check-runs|check-suites|status|statuses)"
)


class _OnBranch(Struct):
    branch: str | None = None


class _OnTree(Struct):
    base_tree: str | None = None


async def read_file(operation: str, req: ApiRequest) -> ASGIApp:
    rev = await req.revision(req.query("ref"))
    if not rev.oid:
        if req.is_empty:
            raise problem("content-absent", "This repository is empty.")
        raise problem("content-absent", f"No commit found for the ref {rev.word}")
    result = await req.run(operation, rev, req.parts.get("path", "").strip("/"))
    return await _json_or_raw(req, result)


async def read_object(operation: str, req: ApiRequest) -> ASGIApp:
    word, _, path = req.parts["rev"].partition(":")
    recursive = "recursive" in req.request.query_params
    rev = await req.revision(word)
    if not rev.oid:
        req.require_refs()
        if operation == "blob":
            raise problem(
                "invalid-request", "The sha parameter must be the hexadecimal ID of a blob."
            )
    result = await req.run(operation, rev, path.strip("/"), recursive=recursive)
    return await _json_or_raw(req, result)


async def write_file(operation: str, req: ApiRequest) -> Response:
    async def build(ref: RefName, old: str) -> CallResult:
        name = link_name(ref, req.register.refs)
        if not old and req.register.head in req.register.refs:
            raise problem("content-absent", f"Branch {name} not found")
        return await req.run(operation, Rev(name, old), req.parts["path"])

    result = await write_ref(req, branch_ref(req.decode_body(_OnBranch).branch), build)
    return req.answer(result, result.status)


async def create_object(operation: str, req: ApiRequest) -> Response:
    await req.read_repository()
    result = await req.run(operation)
    await store(req, result)
    req.headers["location"] = f"{req.api_url}/git/{operation.removeprefix('create_')}s/{result.oid}"
    return req.answer(result, 201)


async def create_tree(req: ApiRequest) -> Response:
    base = req.decode_body(_OnTree).base_tree
    await req.read_repository()
    base_rev = await req.revision(base) if base else NO_REV
    result = await req.run("create_tree", base_rev)
    await store(req, result)
    await req.read_repository()
    req.body = b""
    req.headers["location"] = f"{req.api_url}/git/trees/{result.oid}"
    created = await req.run("tree", Rev(result.oid, result.oid))
    return req.answer(created, 201)


async def merge(req: ApiRequest) -> Response:
    async def build(ref: RefName, old: str) -> CallResult:
        if not old:
            raise problem("content-absent", "Base does not exist")
        head = await req.revision(asked.head)
        if not head.oid:
            raise problem("content-absent", "Head does not exist")
        return await req.run("merge", head, base=Rev(asked.base, old))

    asked = req.decode_body(NewMerge)
    if not (asked.base and asked.head):
        raise problem("invalid-request", "The fields base and head must not be empty.")
    result = await write_ref(req, branch_ref(asked.base), build)
    return req.answer(result, result.status)


async def log(req: ApiRequest) -> Response:
    req.require_refs()
    paging = req.paging()
    rev = await req.revision(req.query("sha"))
    path = req.query("path").strip("/")
    result = await req.run(
        "log", rev, path, page=paging.page, per_page=paging.size, filters=_filters(req)
    )
    req.link(paging, result.total)
    return req.answer(result)


async def commit(req: ApiRequest) -> Response:
    paging = req.paging(COMMIT_FILES)
    rev = await req.revision(req.parts["rev"])
    if not rev.oid:
        if _BELOW_COMMIT.fullmatch(rev.word):
            raise not_offered(req.request.scope["path"])
        req.require_refs()
    result = await req.run("commit", rev, page=paging.page, per_page=paging.size)
    req.link(paging, result.total)
    if req.media == "sha":  # clients send their last known commit ID in If-None-Match
        req.headers["etag"] = f'"{result.oid}"'
    return req.answer(result, media_type=TEXT if req.media in ("sha", *_AS_TEXT) else JSON)


async def compare(req: ApiRequest) -> Response:
    """Compares two commits.
    If the client does not request a page, it gets the newest commits and no ``Link`` header."""
    found = _DOWNLOAD.fullmatch(req.parts["rev"])
    both, media = found.groups() if found else (req.parts["rev"], req.media)
    base_text, _, head_text = both.rpartition("...")
    base = await _compared(req, base_text)
    head = await _compared(req, head_text)

    paging = req.paging(COMPARED_COMMITS)
    paged = req.query("page") or req.query("per_page")
    result = await req.run(
        "compare",
        head,
        base=base,
        media=media,
        page=paging.page if paged else 0,
        per_page=paging.size,
    )
    if paged:
        req.link(paging, result.total)
    return req.answer(result, media_type=TEXT if media in _AS_TEXT else JSON)


async def _compared(req: ApiRequest, text: str) -> Rev:
    """Resolves ``REV``, ``OWNER:REV`` or ``OWNER:REPO:REV``."""
    where, _, word = text.rpartition(":")
    names = req.full_name(req.register).lower(), f"{req.parts['owner']}/{req.parts['repo']}".lower()
    prefix = where.lower().replace(":", "/") + "/"
    if where and not any(f"{name}/".startswith(prefix) for name in names):
        raise problem(
            "content-absent",
            "Not Found: gitquorum does not compare commits of different repositories.",
        )
    return await req.revision(word)


async def archive_link(form: str, req: ApiRequest) -> Response:
    """Redirects to the archive, because some clients require a redirect here."""
    archives_url = f"{req.api_url}/archive/{form}"
    oid = await _commit_id(req)
    return RedirectResponse(f"{archives_url}/{oid}", 302, {"cache-control": "no-store"})


async def archive(req: ApiRequest) -> ASGIApp:
    form = req.parts["form"]
    if form not in ARCHIVES:
        raise problem("content-absent", "Not Found: the archive format must be zip or tar.gz.")
    oid = await _commit_id(req)
    stem = f"{req.full_name(req.register).replace('/', '-')}-{oid[:7]}"
    return await download_archive(req, oid, form, stem, f"{req.api_url}/archive/{form}/{oid}")


async def _commit_id(req: ApiRequest) -> str:
    rev = await req.revision(req.parts.get("rev", ""))
    oid = (await run_page(req, "archive", rev)).oid
    if not oid:
        raise problem("content-absent", f"Not Found: there is no commit {rev.word}.")
    return oid


async def _json_or_raw(req: ApiRequest, result: CallResult) -> ASGIApp:
    if not result.raw:
        return req.answer(result)
    media_type = "application/vnd.github.raw"
    if result.charset:
        media_type += "; charset=utf-8"
    return await download(req, Blob(result.oid, result.size_bytes), media_type)


def _filters(req: ApiRequest) -> tuple[str, ...]:
    options = list[str]()
    for name in ("author", "committer"):
        value = req.query(name)
        if value:
            end = ">" if "@" in value else "@"
            pattern = f"<{literal_pattern(value)}{end}"
            options += "--basic-regexp", "--regexp-ignore-case", f"--{name}={pattern}"
    for name, option in (("since", "--max-age"), ("until", "--min-age")):
        value = req.query(name)
        if value:
            try:
                date = datetime.fromisoformat(value)
            except ValueError:
                raise problem(
                    "invalid-request", f"{name} must be a time such as 2026-01-31T12:00:00Z."
                ) from None
            seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
            clamped = min(max(seconds, 0), 2**31 - 1)
            options.append(f"{option}={clamped}")
    return tuple(options)

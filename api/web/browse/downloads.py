"""The addresses of raw files, patches and archives. ``api/shared/downloads.py`` sends them."""

import re
from pathlib import PurePosixPath
from urllib.parse import quote

from starlette.types import ASGIApp

from api.shared.downloads import (
    TEXT,
    Blob,
    download,
    download_archive,
    is_lost,
)
from api.shared.jobs import run_page
from api.shared.revisions import Rev, rev_and_path, rev_of
from api.web.page_request import Page, PageRequest
from node.common.ports.object_reader import Export
from node.protocol.model.ids import Digest
from node.service.workers.html.job import PageResult
from node.service.workers.jobs import IMAGES
from node.service.workers.revisions import FULL_ID, short_name

_LABEL = re.compile(r"[^/\\\x00-\x20\x7f]+")


async def raw(req: PageRequest) -> Page | ASGIApp:
    rev, path = rev_and_path(req.refs, req.parts["location"])
    result = await run_page(req, "blob", rev, path)
    if not result.oid:
        return _absent(result)

    file = PurePosixPath(path or result.oid)
    named = [Digest(result.large_file)] if result.large_file else []
    found = await req.service.files.relatives.find(req.register, named, req.by)
    large = next(iter(found.values()), None)
    if result.large_file and (not large or await is_lost(req, large)):
        state = "the server has lost it" if large else "was not uploaded here"
        message = f"This file is stored by Git LFS, and {state}. In a clone that has it, run:"
        return req.page(
            "trouble.html",
            "Lost" if large else "Not uploaded",
            status=404,
            message=message,
            sign_in=False,
            command="git lfs push --all origin",
        )

    media_type = IMAGES.get(file.suffix.lower())
    if not media_type and result.charset and not large:
        media_type = f"text/plain; charset={result.charset.lower()}"
    wanted = large or Blob(result.oid, result.size_bytes, result.content)
    if media_type:
        return await download(req, wanted, media_type)
    return await download(req, wanted, "application/octet-stream", save_as=file.name)


async def patch(req: PageRequest) -> Page | ASGIApp:
    result = await run_page(req, "patch", rev_of(req.refs, req.parts["rev"]))
    if not result.oid:
        return _absent(result)
    return await download(req, Export("patch", result.oid), TEXT)


async def archive(req: PageRequest) -> Page | ASGIApp:
    form = {"tarball": "tar.gz", "zipball": "zip"}.get(req.parts["form"], req.parts["form"])
    rev, label = _archived(req)
    result = await run_page(req, "archive", rev)
    if not result.oid:
        return _absent(result)
    path = result.oid if label == result.oid else f"{result.oid}/{quote(label)}"
    permanent_url = f"{req.site_url}/{req.name}/archive/{path}.{form}"
    return await download_archive(req, result.oid, form, f"{req.name.name}-{label}", permanent_url)


def _archived(req: PageRequest) -> tuple[Rev, str]:
    """Returns the revision, and the label in the names of the archive and its top folder.
    ``ID/LABEL`` states both."""
    word = req.parts["rev"] or "HEAD"
    oid, _, label = word.partition("/")
    is_full_id = FULL_ID.fullmatch(oid) and len(oid) == req.register.object_format.oid_digits
    if is_full_id and _LABEL.fullmatch(label):
        return rev_of(req.refs, oid), label
    rev = rev_of(req.refs, word)
    return rev, short_name(rev.word).replace("/", "-")


def _absent(result: PageResult) -> Page:
    return Page(result.title, result.html, result.status)

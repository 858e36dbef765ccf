"""The page that uploads files. ``.gitattributes`` decides which of them become large files."""

from collections import Counter
from collections.abc import Mapping
from posixpath import join

from starlette.responses import Response

from api.web import large_uploads
from api.web.editing import pages
from api.web.editing.place import Place
from api.web.editing.saving import path_in, save
from api.web.forms import UNSENT, NotDone, SubmittedForm, digest
from api.web.page_request import Page, PageRequest
from api.web.pulls.forms import PullForm
from api.web.uploads import FILES_MAX, Upload
from node.common.ports.errors import EditRefused
from node.common.text.sizes import decimal_size
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.register import Register
from node.service.metadata.commits import pointer_to
from node.service.workers.editing.jobs import (
    FILES_BYTES_MAX,
    TEXT_BYTES_MAX,
    Add,
    NewFile,
    has_rules,
)
from node.service.write.lfs_pointers import is_own_url


async def ask(req: PageRequest) -> Page:
    return await _page(await Place.of(req), UNSENT)


async def upload(req: PageRequest) -> Page | Response:
    return await pages.submit(req, {"upload": _upload}, _page)


async def _page(place: Place, typed: SubmittedForm) -> Page:
    return await pages.page(
        place,
        "edit_upload.html",
        "Upload files",
        typed,
        files_max=FILES_MAX,
        ordinary_bytes_max=FILES_BYTES_MAX,
    )


async def _upload(place: Place, form: PullForm) -> Response:
    uploads = place.req.uploads.files()
    if not uploads:
        raise NotDone("Not done: choose the files to upload.", at="files")
    ((name, count),) = Counter(each.name for each in uploads).most_common(1)
    if count > 1:
        raise NotDone(f"Not done: {count} of the files are called {name}.", at="files")
    folder = path_in(place, form.fields).rstrip("/")
    by_path = {join(folder, each.name.lstrip("/")): each for each in uploads}
    # The files are a part of the form's key.
    form.fields = {**form.fields, "files": digest([(each.name, each.file) for each in uploads])}

    # Storing a large file takes long, and other writes to the branch must not wait for that.
    first = await _prepared(place, place.req.register, place.tip, by_path)

    async def change(register: Register, parent: str) -> Add:
        return first if parent == place.tip else await _prepared(place, register, parent, by_path)

    subject = f"Upload {name if len(uploads) == 1 else f'{len(uploads)} files'}"
    return await save(place, form, change, subject, folder)


async def _prepared(
    place: Place, register: Register, parent: str, uploads: Mapping[str, Upload]
) -> Add:
    """Stores the large files, and returns the change with their pointers."""
    large = await _large(place, register, parent, uploads)
    ordinary = {path: each for path, each in uploads.items() if path not in large}
    if sum(each.size_bytes for each in ordinary.values()) > FILES_BYTES_MAX:
        raise EditRefused(
            f"files outside Git LFS may have {decimal_size(FILES_BYTES_MAX)} in all: upload fewer, "
            "push them with git, or add them to .gitattributes with filter=lfs"
        )
    wanted = await large_uploads.wanted(place.req, register, large.values())
    await large_uploads.store(place.req, register, wanted)
    files = [NewFile(path, await each.content()) for path, each in ordinary.items()]
    files += (NewFile(path, pointer_to(each.file)) for path, each in large.items())
    return Add(tuple(files))


async def _large(
    place: Place, register: Register, parent: str, uploads: Mapping[str, Upload]
) -> dict[str, Upload]:
    req = place.req
    named = []
    for path, each in uploads.items():
        is_read = has_rules(path) and each.size_bytes <= TEXT_BYTES_MAX
        named.append(NewFile(path, await each.content() if is_read else b""))
    found = await place.run("large", parent, register, change=Add(tuple(named)))
    large = {path: uploads[path] for path in found.large if await _needs_pointer(uploads[path])}
    if large and not all(is_own_url(req.config, req.name, url) for url in found.lfs_urls):
        raise EditRefused(f".lfsconfig keeps {min(large)} on another server: push it with git")
    return large


async def _needs_pointer(upload: Upload) -> bool:
    """Like git-lfs, this leaves an empty file and a pointer as they are."""
    if upload.size_bytes in SIZES:
        return not file_named_by(await upload.content())
    return upload.size_bytes > 0

"""Serves the stylesheet, the script and the icon, unmodified.
Their URLs contain a content hash, so browsers can cache them."""

import gzip
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response

FOLDER = Path(__file__).with_name("static")
PREFIX = "/-/static/"
AT_THE_ROOT = {"/robots.txt": "robots.txt", "/favicon.ico": "icon.svg"}

TYPES = {
    ".css": "text/css",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
    ".txt": "text/plain",
}


@dataclass(frozen=True, slots=True)
class File:
    address: str
    media_type: str
    content: bytes
    compressed: bytes


@cache
def files() -> Mapping[str, File]:
    """Returns the static files by name. The first call reads them from disk."""
    read = {path: path.read_bytes() for path in FOLDER.iterdir()}
    return {
        path.name: File(
            f"{PREFIX}{sha256(content).hexdigest()[:12]}/{path.name}",
            TYPES[path.suffix],
            content,
            gzip.compress(content),
        )
        for path, content in read.items()
    }


def address(name: str) -> str:
    return files()[name].address


def has(path: str) -> bool:
    return path.startswith(PREFIX) or path in AT_THE_ROOT


def answer(request: Request) -> Response:
    """Serves a static file.
    If the URL's hash is wrong, as in a page from another release, the response is not cacheable."""
    path = request.scope["path"]
    file = files().get(AT_THE_ROOT.get(path) or path.rpartition("/")[2])
    if file is None:
        return Response("no such file\n", 404, media_type="text/plain")
    keep = "public, max-age=31536000, immutable" if path == file.address else "no-cache"
    headers = {
        "cache-control": keep,
        "x-content-type-options": "nosniff",
        "vary": "Accept-Encoding",
    }
    if "gzip" in request.headers.get("accept-encoding", ""):
        return Response(
            file.compressed, 200, {**headers, "content-encoding": "gzip"}, file.media_type
        )
    return Response(file.content, 200, headers, file.media_type)

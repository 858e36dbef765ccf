"""``ETag`` for pages and REST: a client may keep an answer, and asks again each time. So a lost right counts at once."""

from hashlib import blake2b

from starlette.requests import Request

ASK_AGAIN = "private, no-cache"


def etag_of(body: bytes | memoryview) -> str:
    """Weak: the same tag stands for the body with and without compression."""
    return f'W/"{blake2b(body, digest_size=16).hexdigest()}"'


def is_kept(request: Request, etag: str) -> bool:
    """Whether ``If-None-Match`` names it, by the weak comparison of RFC 9110 (13.1.2)."""
    named = {tag.strip().removeprefix("W/") for line in request.headers.getlist("if-none-match") for tag in line.split(",")}
    return "*" in named or etag.removeprefix("W/") in named

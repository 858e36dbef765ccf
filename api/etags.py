"""``ETag`` for pages and REST: a client may keep an answer, and asks again each time. So a lost right counts at once."""

from hashlib import blake2b

from starlette.requests import Request

ASK_AGAIN = "private, no-cache"


def etag_of(body: bytes | memoryview) -> str:
    """Weak: the same tag stands for the body with and without compression."""
    return f'W/"{blake2b(body, digest_size=16).hexdigest()}"'


def is_kept(request: Request, etag: str) -> bool:
    return names_etag(",".join(request.headers.getlist("if-none-match")), etag)


def names_etag(if_none_match: str, etag: str) -> bool:
    """By the weak comparison of RFC 9110 (13.1.2)."""
    named = {tag.strip().removeprefix("W/") for tag in if_none_match.split(",")}
    return "*" in named or etag.removeprefix("W/") in named

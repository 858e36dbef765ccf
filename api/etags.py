"""``ETag`` support for pages and REST. Clients revalidate on every use, so a revoked permission
takes effect at once."""

from hashlib import blake2b

from starlette.requests import Request

REVALIDATE = "private, no-cache"


def etag_of(body: bytes | memoryview) -> str:
    """Returns a weak ETag, because the same tag covers the compressed and the uncompressed body."""
    return f'W/"{blake2b(body, digest_size=16).hexdigest()}"'


def is_cached(request: Request, etag: str) -> bool:
    return names_etag(",".join(request.headers.getlist("if-none-match")), etag)


def names_etag(if_none_match: str, etag: str) -> bool:
    """Whether ``If-None-Match`` matches ``etag``, using the weak comparison of RFC 9110
    (13.1.2)."""
    named = {tag.strip().removeprefix("W/") for tag in if_none_match.split(",")}
    return "*" in named or etag.removeprefix("W/") in named

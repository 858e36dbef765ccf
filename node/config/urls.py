"""Validates the URLs and addresses that several settings share."""

from typing import Annotated
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
)

from node.common.text.hosts import canonical_host, is_loopback_host


def http_url(value: str) -> str:
    parts = urlsplit(value)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"{value!r} is not an http:// or https:// URL")
    if "@" in parts.netloc or parts.query or parts.fragment:
        raise ValueError(
            "the URL must have no user, query or fragment, because it is shown publicly"
        )
    try:
        parts.netloc.encode("idna")
        if parts.port == 0:
            raise ValueError("the port must not be 0")
        if any(character <= " " or character == "\x7f" for character in value):
            raise ValueError("the URL contains a space or a control character")
    except ValueError as error:
        raise ValueError(f"{value!r} is not a usable address: {error}") from error
    return value.rstrip("/")


def is_protected(url: str) -> bool:
    """Whether responses from this URL are safe from tampering in transit."""
    parts = urlsplit(url)
    return parts.scheme == "https" or (parts.scheme == "http" and is_loopback_host(parts.hostname))


OptionalUrl = Annotated[str | None, AfterValidator(lambda value: value and http_url(value))]
ListenAddress = Annotated[str, AfterValidator(lambda value: value and canonical_host(value))]

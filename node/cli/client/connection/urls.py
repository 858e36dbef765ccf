"""Parses a node's URL as a user types it, and decides where a token may be sent."""

from urllib.parse import quote, urlsplit

from node.cli.client.errors import CommandError, Exit
from node.common.text.hosts import is_loopback_host, url_host


def node_url(text: str) -> str:
    """Returns the canonical URL, with https as the default.
    Errors do not quote ``text``, which may contain a token."""
    invalid = CommandError("invalid node URL; write it like https://git.example.org", Exit.USAGE)
    text = text.strip()
    try:
        parts = urlsplit(text if "://" in text else f"https://{text}")
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port
    except ValueError:
        raise invalid from None
    if parts.scheme not in ("http", "https") or not host or " " in host or not text.isprintable():
        raise invalid
    suffix = "" if port in (None, 443 if parts.scheme == "https" else 80) else f":{port}"
    return f"{parts.scheme}://{url_host(host)}{suffix}{quote(parts.path.rstrip('/'), safe='/%')}"


def origin_of(url: str) -> tuple[str, str]:
    """Returns the scheme, and the host with any port other than the scheme's default."""
    parts = urlsplit(url)
    default_port = ":443" if parts.scheme == "https" else ":80"
    return parts.scheme, parts.netloc.lower().removesuffix(default_port)


def is_loopback(url: str) -> bool:
    return is_loopback_host(urlsplit(url).hostname)


def may_share_token(entry: str, peer: str) -> bool:
    """Whether the token for the ``entry`` node may be sent to ``peer``. This is always allowed if
    the peer uses TLS. Otherwise, ``entry`` must lack TLS too, and the two URLs must be both
    loopback or both remote (each host has its own loopback)."""
    return peer.startswith("https:") or (
        entry.startswith("http:") and is_loopback(entry) == is_loopback(peer)
    )

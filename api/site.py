"""Chooses the base URL for the links in a response: the address that the client used, if that is
known (L7).

Without ``public_url``, the ``Host`` header is believed. With it, there may be a proxy that has
replaced the header by the address of its upstream, which no client can reach; nginx does so by
default. So every doubt is settled for ``public_url``:

- A name in ``host_names`` is used, unless a proxy has sent it and it looks like an upstream's
  address.
- The node's own name, or an IP address, is used only if the request shows that it has passed no
  proxy.

Until a restored cluster takes over, the node's own URL stands in for a saved ``public_url``.
"""

from urllib.parse import SplitResult, urlsplit

from starlette.types import Scope

from api.hosts import is_known
from api.sub_path import root_of
from node.common.text.hosts import canonical_host, is_loopback_host, url_host
from node.config import Config

SITE = "site"
"""The key of a base URL in the scope of a forwarded or internal request, whose headers are no
longer the client's."""

_PROXY_HEADERS = frozenset(
    b"x-forwarded-for x-forwarded-host x-forwarded-proto x-real-ip forwarded via".split()
)
_BODY_HEADERS = (b"content-length", b"transfer-encoding")
_PORTS = {"http": 80, "https": 443}


def base_url(config: Config, scope: Scope) -> str:
    """Returns the URL at which the client reaches this cluster.
    ``check_host`` has already validated the header."""
    if site := scope.get(SITE):
        return str(site)
    if config.public_url:
        public_url = config.client_url
        return _other_address(config, scope, urlsplit(public_url)) or public_url
    host = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
    return f"{scope['scheme']}://{host}" if host else config.client_url


def chosen_site(config: Config, scope: Scope) -> str:
    """Returns the value of ``SITE`` for a request that is made on this client's behalf."""
    return base_url(config, scope) if config.public_url else ""


def _other_address(config: Config, scope: Scope, public: SplitResult) -> str | None:
    headers = dict(scope["headers"])
    proxied = _shows_proxy(scope["headers"])
    host = (
        (headers.get(b"x-forwarded-host") or headers.get(b"host", b"")).partition(b",")[0].strip()
    )
    try:
        asked = urlsplit(f"//{host.decode('ascii')}")
        name = canonical_host(asked.hostname or "")
        port = asked.port
    except ValueError:
        return None
    is_public = name == canonical_host(public.hostname or "")
    if not is_known(host, config.hosts) or (
        is_public and port in (None, public.port or _PORTS[public.scheme])
    ):
        return None
    listed = not is_public and name in (each.lower() for each in config.host_names)
    at_own_port = (port or _PORTS[scope["scheme"]]) == config.port
    if proxied:
        kept = b"x-forwarded-host" in headers or ("." in name and port != config.port)
        # The proxy may have dropped the port.
        if not (listed and kept) or (port is None and public.port):
            return None
    elif not (listed or config.trusted_proxies or not headers.keys().isdisjoint(_BODY_HEADERS)):
        # Only a request with a body would have shown nginx, and a trusted proxy always shows
        # itself.
        return None
    scheme = headers.get(b"x-forwarded-proto", b"").decode("latin-1")
    if scheme not in _PORTS:
        scheme = scope["scheme"]
        if (scheme, public.scheme) == ("http", "https") and (
            proxied or not (at_own_port or is_loopback_host(name))
        ):
            return None  # a load balancer may have terminated TLS
    return f"{scheme}://{url_host(name, port)}{root_of(config)}"


def _shows_proxy(headers: list[tuple[bytes, bytes]]) -> bool:
    """nginx adds no header by default. But it puts the framing headers right after ``Host``, which
    git, git-lfs and browsers do not."""
    return any(
        name in _PROXY_HEADERS
        or (
            before == b"host"
            and (name in _BODY_HEADERS or (name, value) == (b"connection", b"close"))
        )
        for (before, _), (name, value) in zip([(b"", b""), *headers], headers, strict=False)
    )

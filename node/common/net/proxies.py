"""Chooses the proxy for a request to an issuer, a bucket, a webhook or a mirror, from
``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY``.

The variables may also be in lower case, which takes precedence. Loopback addresses never use the
proxy. aiohttp's ``trust_env`` is no substitute: it also sends the passwords in ``.netrc``, and
knows no networks in ``NO_PROXY``.
"""

from base64 import b64encode
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import TypedDict
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies_environment

from node.common.text.hosts import is_loopback_host


class ProxyOptions(TypedDict, total=False):
    """Arguments for a request with aiohttp.
    The password is not in the URL, because errors show the URL."""

    proxy: str
    proxy_headers: dict[str, str]


class BadProxy(ValueError):
    """The environment names a proxy that cannot be used."""


def proxy_options(url: str, *, plain: bool = False) -> ProxyOptions:
    """Returns the arguments that send a request for ``url`` through the proxy, if one applies.
    Raises ``BadProxy``.

    Plain HTTP uses a proxy only with ``plain``. It has no tunnel, so the caller must add
    ``proxy_headers`` to the request."""
    proxy = _chosen(url, plain=plain)
    if proxy is None:
        return {}
    options = ProxyOptions(proxy=f"{proxy.scheme}://{proxy.netloc.rpartition('@')[2]}")
    if proxy.username is not None:
        pair = f"{unquote(proxy.username)}:{unquote(proxy.password or '')}"
        options["proxy_headers"] = {
            "Proxy-Authorization": f"Basic {b64encode(pair.encode()).decode()}"
        }
    return options


def proxy_address(url: str) -> str:
    """Returns the proxy's URL with its password, for git, or an empty string.
    Raises ``BadProxy``."""
    proxy = _chosen(url, plain=False)
    return f"{proxy.scheme}://{proxy.netloc}" if proxy else ""


def _chosen(url: str, *, plain: bool) -> SplitResult | None:
    target = urlsplit(url)
    settings = getproxies_environment()
    address = settings.get(target.scheme) if plain or target.scheme == "https" else None
    if not address or is_loopback_host(target.hostname):
        return None
    exclusions = settings.get("no", "").lower().replace(",", " ").split()
    if any(_excludes(entry, target) for entry in exclusions):
        return None
    return _parsed(address, f"{target.scheme.upper()}_PROXY")


def _parsed(address: str, variable: str) -> SplitResult:
    with suppress(ValueError):
        proxy = urlsplit(address if "://" in address else f"http://{address}")
        if proxy.scheme in ("http", "https") and proxy.hostname and proxy.port != 0:
            return proxy
    raise BadProxy(
        f"{variable} must have the form http://HOST:PORT or http://USER:PASSWORD@HOST:PORT"
    )


def _excludes(entry: str, target: SplitResult) -> bool:
    """Whether an entry of ``NO_PROXY`` matches.
    It is ``*``, a network, or a host or domain with an optional port."""
    host = target.hostname or ""
    with suppress(ValueError):
        return ip_address(host) in ip_network(entry, strict=False)
    port = target.port or (443 if target.scheme == "https" else 80)
    domain = entry.removeprefix("*").removeprefix(".").removesuffix(f":{port}").strip("[]")
    return entry == "*" or host == domain or host.endswith(f".{domain}")

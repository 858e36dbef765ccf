"""Classifies and formats the host in a URL or an address."""

from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network


def is_loopback_host(host: str | None) -> bool:
    try:
        return parse_address(host or "").is_loopback
    except ValueError:
        return host == "localhost"  # any other name may resolve to any address


def parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parses an IP address, and drops its zone. A socket that serves both families shows an IPv4
    client as ``::ffff:192.0.2.7``, which becomes ``192.0.2.7``. Raises ``ValueError``."""
    found = ip_address(text.partition("%")[0])
    return (found.ipv4_mapped or found) if isinstance(found, IPv6Address) else found


def network_of(address: str) -> str:
    """Returns the key for limits per address.
    For IPv6 it is the /64 network, because one machine may own all of it."""
    if ":" not in address:
        return address
    found = parse_address(address)
    return str(ip_network((found, 64), strict=False) if isinstance(found, IPv6Address) else found)


def is_ipv6(host: str) -> bool:
    """Whether the host is an IPv6 address, with or without brackets."""
    with suppress(ValueError):
        return IPv6Address(canonical_host(host)).scope_id is None
    return False


def canonical_host(host: str) -> str:
    """Returns an IPv6 address in its shortest form and without brackets, as certificates and
    ``known_hosts`` have it."""
    with suppress(ValueError):
        return str(IPv6Address(host.removeprefix("[").removesuffix("]")))
    return host


def url_host(host: str, port: int | None = None) -> str:
    """Formats a host and an optional port as in a URL, where an IPv6 address needs brackets."""
    host = f"[{host}]" if ":" in host else host
    return host if port is None else f"{host}:{port}"

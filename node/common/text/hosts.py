"""Classifies the host in a URL or an address."""

from ipaddress import ip_address


def is_loopback_host(host: str | None) -> bool:
    try:
        return ip_address(host or "").is_loopback
    except ValueError:
        return host == "localhost"  # any other name may resolve to any address

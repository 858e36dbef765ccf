"""Checks the ``Host`` header against this node's names, to prevent DNS rebinding.

A web page can make its own host name resolve to this node's address. The browser then lets the page
read the responses, as if they came from the page's own site. But the browser still sends the page's
host name as ``Host``, so the node rejects such a request before any other processing.
"""

from functools import lru_cache
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.types import Scope

from api.problems import problem
from node.config import Config


def check_host(scope: Scope, config: Config) -> None:
    """Raises ``Problem`` (421) for an unknown host. HTTP/1.0 clients may omit ``Host``; browsers
    never do. A forwarded request was already checked by the node that first received it."""
    given = dict(scope["headers"]).get(b"host")
    if given is not None and not is_known(given, config.hosts) and "forwarded" not in scope:
        said = given.decode("latin-1")[:100]
        raise problem(
            "wrong-host",
            f"Unknown host name {said}. To allow it, an operator can set public_url or host_names.",
        )


@lru_cache(maxsize=64)
def is_known(given: bytes, hosts: frozenset[str]) -> bool:
    try:
        host = urlsplit(f"//{given.decode('latin-1')}").hostname or ""
        return host in hosts or bool(ip_address(host))
    except ValueError:
        return False

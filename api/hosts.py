"""The names by which a client may call this node.

A web page can make its own name mean the address of this node (DNS rebinding). The browser then lets the page read the answers,
as if they were its own site's. But it still sends the page's name as ``Host``, and such a request is refused before anything
else is looked at.
"""

from functools import lru_cache
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.types import Scope

from api.problems import problem
from node.config import Config


def check_host(scope: Scope, config: Config) -> None:
    """Raises ``Problem`` (421). A client of HTTP/1.0 may send no ``Host``; browsers always do. A forwarded request
    was checked by the node that its client called."""
    given = dict(scope["headers"]).get(b"host")
    if given is not None and not _is_known(given, config.hosts) and "forwarded" not in scope:
        said = given.decode("latin-1")[:100]
        raise problem(
            "wrong-host",
            f"This node is not known as {said}. If it should be, set public_url or host_names.",
        )


@lru_cache(maxsize=64)
def _is_known(given: bytes, hosts: frozenset[str]) -> bool:
    try:
        host = urlsplit(f"//{given.decode('latin-1')}").hostname or ""
        return host in hosts or bool(ip_address(host))
    except ValueError:
        return False

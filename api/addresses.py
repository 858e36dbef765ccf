"""URL paths that git, REST and the web UI must agree on."""

from starlette.types import Scope

from node.access.records import RESERVED, SYSTEM
from node.config import Config
from node.protocol.consensus.outcome import Outcome

REST_ROOTS = RESERVED - {SYSTEM, "operator", "anonymous", "everybody", "all", "read", "write", "admin"}
"""An owner never has one of these names. It may have another reserved name, if its repositories are older than accounts."""


def base_url(config: Config, scope: Scope) -> str:
    """Returns ``public_url``, or else the URL that the client used (L7). ``check_host`` has already validated the header."""
    host = dict(scope["headers"]).get(b"host", b"").decode("latin-1")
    return config.public_url or (f"{scope['scheme']}://{host}" if host else config.client_url)


def transaction_path(outcome: Outcome) -> str:
    """Returns a transaction's URL path. It includes the repository and base version, so any node can answer even if all
    records of the transaction are lost. Repository names need no escaping."""
    path, base = f"/transactions/{outcome.txn}", outcome.base
    return f"{path}?repo={base.repository}&base={base.version}" if base else path

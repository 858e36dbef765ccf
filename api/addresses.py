"""URL paths that git, REST and the web UI must agree on."""

from node.access.records import RESERVED, SYSTEM
from node.protocol.consensus.outcome import Outcome

REST_ROOTS = RESERVED - {
    SYSTEM,
    "operator",
    "anonymous",
    "everybody",
    "all",
    "read",
    "write",
    "admin",
}
"""An owner never has one of these names.
It may have another reserved name, if its repositories are older than accounts."""


def transaction_path(outcome: Outcome) -> str:
    """Returns a transaction's URL path. It includes the repository and base version, so any node
    can answer even if all records of the transaction are lost. Repository names need no
    escaping."""
    path = f"/transactions/{outcome.txn}"
    base = outcome.base
    return f"{path}?repo={base.repository}&base={base.version}" if base else path

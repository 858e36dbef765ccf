"""The address at which a client asks for an outcome that it was told is ``unknown``. Git and REST give the same one."""

from node.protocol.outcome import Outcome


def transaction_path(outcome: Outcome) -> str:
    """With repository and base, any node can answer even if every record of the transaction is lost. Names need no escaping."""
    path, base = f"/transactions/{outcome.txn}", outcome.base
    return f"{path}?repo={base.repository}&base={base.version}" if base else path

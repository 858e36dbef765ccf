"""Recognizes the writes in a repository's history that only put back what it had before."""

from node.protocol.model.change import Request
from node.protocol.model.names import RESTORE_KEY_PREFIX, RESTORED_PUSH_KEY_PREFIX
from node.protocol.model.register import Register
from node.records.catalog.recovery_edits import may_succeed


def copied_by(register: Register, request: Request) -> str:
    """Returns "restore" or "recovery" if the request is a part of one, or else an empty string."""
    key = request.key or ""
    prefix = RESTORED_PUSH_KEY_PREFIX if request.updates else RESTORE_KEY_PREFIX
    if key.startswith(prefix):
        return "restore"
    is_recovery = request.parent and may_succeed(register.repository, request.parent)
    return "recovery" if is_recovery else ""

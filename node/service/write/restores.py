"""Recognizes the pushes of ``gitquorum restore``.

Such a push goes to a repository that a restore has created, and changes no existing ref. It brings
back what a cluster has accepted before, so it is exempt from the policy that its sender could
change anyway. For a cluster admin, that is the quotas. For an operator, it is also ``pre_receive``
and the limits on a pack's size. Those are settings of the nodes, so the request must be signed with
a node's key even in an open cluster, where everybody has an operator's rights.
"""

from collections.abc import Sequence

from node.common.ports.journal import Journal
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import INCOMPLETE_PREFIXES, RESTORE_KEY_PREFIX
from node.protocol.model.register import Register
from node.records.access.protection.protect import is_being_restored
from node.service.write.command import Command

CREATION_WITHIN = 16
"""How many changes are searched for a repository's creation.
Only handovers and labels can precede it."""

RESTORED_PACK_BYTES = 4 * 1024**3
"""git gets as much CPU time for a restored pack as for the maintenance of this many bytes."""

_MARKERS = tuple(f"{prefix}restore/" for prefix in INCOMPLETE_PREFIXES)


def continues_restore(register: Register, commands: Sequence[Command]) -> bool:
    """Whether a restore could send these commands to a repository that it has created."""
    if any(command.old != ZERO_OID for command in commands):
        return False
    if all(command.ref.startswith(_MARKERS) for command in commands):
        return True
    return is_being_restored(register.refs) or any(
        marker.removesuffix("/") in register.refs.folders for marker in _MARKERS
    )


async def is_from_backup(journal: Journal, register: Register) -> bool:
    """Whether a restore has created the repository.
    Raises ``HistorySkipped`` if this node lacks that change."""
    history = await journal.history(
        register.repository, register.deleted_at_version, CREATION_WITHIN
    )
    for entry in history:
        if entry.change.kind is ChangeKind.CREATE:
            key = entry.change.requests[0].key or ""
            return key.startswith(RESTORE_KEY_PREFIX)
    return False

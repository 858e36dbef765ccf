"""Keeps cached fetches, archives and pages from outliving the objects that they were made from.

A repository's version is not enough for that, because a node hides collected packs some time after
the version that replaced them (K4).
"""

import asyncio
from contextlib import suppress

from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import RepositoryAbsent, StorageError
from node.protocol.model.register import Register

COLLECTING_S = 30.0
"""How long a key lasts while git may still see collected objects. A constant key could return: a
replica that is loaded again during a later repack cannot tell that its collection has ended."""


async def copy_key(
    register: Register, replicas: Replicas, read_repair: ReadRepair
) -> tuple[int, ...]:
    """Returns a value that changes when this node's copy is deleted, repaired or garbage collected.
    Call it before git starts, and make it part of the key of git's output."""
    replica = await replicas.get(register.repository)
    repairs = read_repair.repair_number(register.repository)
    key = register.deleted_at_version, repairs, register.marked
    with suppress(RepositoryAbsent, StorageError):  # the read itself repairs a damaged folder
        if await replica.is_collected():
            return key
    period = int(asyncio.get_running_loop().time() // COLLECTING_S)
    return *key, period

"""Builds repositories for repack tests.
They live in one store without a quorum, or in an in-process cluster with real git."""

import os
from dataclasses import replace
from pathlib import Path

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import Change, ChangeKind, PackRef
from node.protocol.model.ids import ZERO_OID, NodeId, RefName
from node.protocol.model.register import Register
from node.service.write.command import Command
from node.storage.git.store import DiskObjects
from tests.support.in_process.runtime import InProcessCluster, push_to
from tests.support.values.git import MAIN, NAME, Thing, created, history, pack_of, pushed, request


async def with_pushes(objects: DiskObjects, count: int) -> tuple[Register, list[Thing]]:
    """Creates a repository and pushes ``count`` commits, each in its own pack.
    Returns the register and all the objects."""
    register = await created(objects)
    things = history(count)
    for at in range(0, len(things), 3):
        register = await pushed(
            objects,
            register,
            pack_of(*things[at : at + 3]),
            {MAIN: things[at + 2].oid},
            f"push-{at}",
        )
    return register, things


def replacing(before: Register, joined: PackRef, *replaced: PackRef) -> Change:
    asked = replace(
        request("join", packs=(joined,)), replaces=tuple(pack.name for pack in replaced)
    )
    return Change(before.repository, before.position, ChangeKind.PACK, (asked,))


async def all_repacked(objects: DiskObjects, before: Register) -> Register:
    packs = before.needs(0).packs
    change = replacing(before, await objects.repacker.join(str(NAME), packs), *packs)
    after = before.applied(change)
    await objects.apply((change,), after, ())
    return after


def pack_files(folder: Path) -> set[str]:
    return {file for file in os.listdir(folder / "objects" / "pack") if file.startswith("pack-")}


def files_of(register: Register) -> set[str]:
    return {name + suffix for name in register.packs for suffix in (".pack", ".idx")}


async def push(
    cluster: InProcessCluster, node: NodeId, ref: str, old: Thing | None, things: list[Thing]
) -> None:
    """Moves ``ref`` to the last object in ``things``, or deletes the ref if there are no
    objects."""
    command = Command(
        RefName(ref), old.oid if old else ZERO_OID, things[-1].oid if things else ZERO_OID
    )
    outcome = await push_to(cluster[node].service, NAME, [command], pack_of(*things))
    assert outcome.kind is OutcomeKind.COMMITTED, outcome

"""Reads the commands of a push that name a kept ref: a conflict ref, or its copy below ``refs/recovered/``.

``git push --mirror`` and ``--prune`` delete every advertised ref that the client lacks, and a kept ref may be the only ref of
an acknowledged push. So pushes are not told of kept refs (``advertise.py``). git then sends zero as their old value, both when
it deletes one by name and when it pushes its own copy. The name of a kept ref ends in its value, so no old value is needed.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.outpost_refs import KEPT_PREFIXES, is_kept_ref, recovered_ref
from node.protocol.model.refs import Ref
from node.service.write.command import Command


class Translated(NamedTuple):
    """What a client's commands mean in one repository."""

    commands: Sequence[Command]
    written_as: Mapping[str, str | None]
    """The client's refs that are written under another name. ``None``: the repository has that value already."""


def names_kept_refs(commands: Sequence[Command]) -> bool:
    return any(command.old == ZERO_OID and command.ref.startswith(KEPT_PREFIXES) for command in commands)


def translate(commands: Sequence[Command], refs: Mapping[RefName, Ref]) -> Translated:
    """Only nodes create conflict refs. One that the repository lacks is stored below ``refs/recovered/``, as by a restore."""
    translated: list[Command] = []
    written_as: dict[str, str | None] = {}
    created: set[Command] = set()
    for command in commands:
        ref = RefName(command.ref)
        found = refs.get(ref)
        if command.old == ZERO_OID and command.deletes and found and is_kept_ref(ref, found.oid):
            translated.append(Command(ref, found.oid, ZERO_OID))
        elif command.old == ZERO_OID and not command.deletes and is_kept_ref(ref, command.new):
            copy = recovered_ref(ref)
            if any(each and each.oid == command.new for each in (found, refs.get(copy))):
                written_as[ref] = None
                continue
            if copy != ref:
                written_as[ref] = copy
            if (creation := Command(copy, ZERO_OID, command.new)) not in created:  # a mirror may have both names
                created.add(creation)
                translated.append(creation)
        else:
            translated.append(command)
    return Translated(translated, written_as)

"""Translates push commands for refs that were not advertised: missing refs that the client deletes,
kept refs, and withheld refs.

Deleting a missing ref succeeds with a warning and writes nothing, as in git.

A kept ref is a conflict ref, or a copy of one below ``refs/recovered/``.
``git push --mirror`` and ``--prune`` delete every advertised ref that the client lacks, and a kept
ref may be the only ref to an acknowledged push. So kept refs are not advertised to pushes
(``advertise.py``). git then sends zero as the old value when it deletes or pushes a kept ref. The
old value is not needed, because a kept ref's name ends in the object id that it points to.

A withheld ref (``shown_refs.py``) is not advertised to pushes either, because no fresh clone has
it. Its old value is not needed, because no push can move it.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.names import NameRefused, check_deletable_ref
from node.protocol.model.outpost_refs import KEPT_PREFIXES, is_kept_ref, recovered_ref
from node.records.access.protection.shown_refs import ShownRefs
from node.service.write.command import Command


class Translated(NamedTuple):
    """A client's commands, translated for one repository."""

    commands: Sequence[Command]
    written_as: Mapping[str, str | None]
    """Maps each pushed ref to the name that is actually written, or to ``None`` if the pushed value
    is already stored."""


def needs_translation(command: Command) -> bool:
    return command.old == ZERO_OID and (command.deletes or command.ref.startswith(KEPT_PREFIXES))


def may_name_withheld_ref(command: Command) -> bool:
    return command.old == ZERO_OID and not command.ref.startswith("refs/heads/")


def translate(commands: Sequence[Command], shown: ShownRefs) -> Translated:
    """Translates push commands. ``shown`` must come from a linearizable read, because some commands
    succeed by it alone.

    Only nodes may create conflict refs. So if a client pushes a new conflict ref, the ref is
    written under ``refs/recovered/`` instead. The same happens when a backup is restored."""
    refs = shown.register.refs
    times = Counter(command.ref for command in commands)
    translated: list[Command] = []
    written_as: dict[str, str | None] = {}
    created: set[Command] = set()
    for command in commands:
        ref = RefName(command.ref)
        found = refs.get(ref)
        is_withheld = may_name_withheld_ref(command) and shown.withholds(ref)
        is_stored = is_withheld and refs[ref].oid == command.new
        if not (is_withheld or needs_translation(command)) or times[ref] > 1:
            translated.append(command)
        elif is_stored or (command.deletes and not found and _is_deletable(ref)):
            written_as[ref] = None
        elif command.deletes and found and (is_withheld or is_kept_ref(ref, found.oid)):
            translated.append(Command(ref, found.oid, ZERO_OID))
        elif not command.deletes and is_kept_ref(ref, command.new):
            copy = recovered_ref(ref)
            if any(each and each.oid == command.new for each in (found, refs.get(copy))):
                written_as[ref] = None
                continue
            if copy != ref:
                written_as[ref] = copy
            creation = Command(copy, ZERO_OID, command.new)
            if creation not in created:  # a mirror may push both the ref and its copy
                created.add(creation)
                translated.append(creation)
        else:
            translated.append(command)
    return Translated(translated, written_as)


def _is_deletable(ref: str) -> bool:
    """A hidden ref is refused whether or not it exists, so that the answer reveals nothing."""
    try:
        check_deletable_ref(ref)
    except NameRefused:
        return False
    return True

"""The first step of a push: refuses refs that have an invalid name, appear twice, or exceed the limit on refs per push."""

from collections import Counter
from collections.abc import Sequence

from node.protocol.model.change import UPDATES_PER_REQUEST_MAX, RefUpdate
from node.protocol.model.ids import RefName
from node.protocol.model.names import NODE_PREFIXES, NameRefused, check_deletable_ref, check_ref_level, check_writable_ref
from node.protocol.model.reasons import Reason
from node.service.write.command import Command, Refusals


def select(commands: Sequence[Command], level: int, *, client: bool = True) -> tuple[Sequence[RefUpdate], Refusals]:
    """Returns the commands that are valid at this cluster level, and the reason for each refused command."""
    times = Counter(command.ref for command in commands)
    updates: list[RefUpdate] = []
    refusals: Refusals = {}
    for command in commands:
        ref = RefName(command.ref)
        if times[ref] > 1:
            refusals[ref] = "multiple updates for one ref are not allowed"
        elif command.old == command.new and command.deletes:
            refusals[ref] = Reason.REF_ABSENT.sentence()
        elif len(updates) >= UPDATES_PER_REQUEST_MAX:
            refusals[ref] = f"more than {UPDATES_PER_REQUEST_MAX} refs in one push, push it again"
        else:
            try:
                if client and ref.startswith(NODE_PREFIXES):
                    (check_deletable_ref if command.deletes else check_writable_ref)(ref)
                update = RefUpdate(ref, command.old, command.new)
                check_ref_level(ref, level)
                updates.append(update)
            except NameRefused as error:
                refusals[ref] = str(error)
    return updates, refusals

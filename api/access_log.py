"""Decides which entries of the access log a client may see.
REST and the web UI both use it, so they show the same entries."""

from collections.abc import Sequence
from math import inf

from node.protocol.model.names import RepositoryName
from node.records.access.log import RecordChange, makers_of
from node.records.access.records import Name
from node.records.access.rules import CLUSTER, Right, Who, right_of, right_to_record
from node.records.access.state import AccessState
from node.service.facade import Service


async def visible_changes(
    service: Service, who: Who, changes: Sequence[RecordChange]
) -> Sequence[RecordChange]:
    """Returns the changes of the records that the client may edit now.
    A cluster admin sees all changes."""
    access = service.access.state
    if right_of(access, who, CLUSTER) >= Right.ADMIN:
        return changes
    # Users may reuse hook names.
    changes = [each for each in changes if makers_of(each) <= {*access.names_of(who.holder)}]
    named = [(each, _present_name(access, each)) for each in changes]
    named = [
        (each, name)
        for each, name in named
        if name and right_to_record(access, who, name) >= Right.ADMIN
    ]
    created = {
        name: await _created_ms(service, name) for name in {name for _, name in named if name}
    }
    return [each for each, name in named if name and each.at_ms >= created[name]]


def _present_name(access: AccessState, change: RecordChange) -> Name | None:
    """Returns the name that the changed record has now. Returns ``None`` if its repository was
    deleted, or had another owner then: a transfer does not reveal whom the previous owner gave
    access."""
    if "/" not in change.name:
        return change.name
    if not (change.repository and access.lists.is_live(change.repository)):
        return None
    name = access.lists.subject(change.repository)
    return (
        name
        if len({access.present_owner(each.partition("/")[0]) for each in (name, change.name)}) == 1
        else None
    )


async def _created_ms(service: Service, name: Name) -> float:
    """Returns when the repository with this name was created.
    An erased one may have had the same ID before."""
    if "/" not in name:
        return 0
    first = await service.inspector.history(
        service.access.state.lists.resolve(RepositoryName.parse(name)), 0, 1
    )
    return first[0].change.requests[0].at_ms if first else inf

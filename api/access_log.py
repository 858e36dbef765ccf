"""Decides which entries of the access log a client may see. REST and the web UI both use it, so they show the same entries."""

from collections.abc import Sequence
from math import inf

from node.access.log import RecordChange, makers_of
from node.access.records import Name
from node.access.rules import CLUSTER, Right, Who, right_of, right_to_record
from node.facade import Service
from node.protocol.model.names import RepositoryName


async def visible_changes(service: Service, who: Who, changes: Sequence[RecordChange]) -> Sequence[RecordChange]:
    """Returns the changes of the records that the client may edit now. A cluster admin sees all changes."""
    access = service.access.snapshot
    if right_of(access, who, CLUSTER) >= Right.ADMIN:
        return changes
    changes = [each for each in changes if right_to_record(access, who, each.name) >= Right.ADMIN]
    changes = [each for each in changes if makers_of(each) <= {*access.names_of(who.holder)}]  # users may reuse hook names
    created = {name: await _created_ms(service, name) for name in {each.name for each in changes}}
    return [each for each in changes if each.at_ms >= created[each.name]]


async def _created_ms(service: Service, name: Name) -> float:
    """Returns when the current repository got this name. Before that time, the name may have belonged to another owner."""
    if "/" not in name:
        return 0
    lists = service.access.snapshot.lists
    if listing := lists.get(lists.id_of(name)):
        if not lists.holder(name):
            return inf
        if listing.last:
            return listing.last.at_ms
    elif lists.complete:
        return inf
    first = await service.inspector.history(lists.resolve(RepositoryName.parse(name)), 0, 1)
    return first[0].change.requests[0].at_ms if first else inf

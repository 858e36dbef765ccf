"""Lets creations that wait together share one write of the list of repositories (N1).

A lone creation reads the list and writes at once. Those of the same actor that arrive during its
read join it. Later ones form the next group, whose first member writes for all when the previous
write has ended. A write names one actor in the access log. The coordinator combines the writes of
different actors.

Sharing is only an optimization. A creation that the group leaves out, or whose group has failed,
then writes alone. So each gets its own error, and none is refused because of another.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from node.common.ports.errors import NodeError
from node.records.access.rules import AccessRefused
from node.records.access.state import AccessState
from node.records.catalog.repository_edits import Tags
from node.service.records.writer import SMALL_TAGS_MAX
from node.service.repositories.transitions import Transitions
from node.service.routing import require_sole_copy
from node.service.write.request import Admit

GROUP_MAX = SMALL_TAGS_MAX // 2
"""A creation normally writes its entry, and perhaps its settings."""
WAIT_S = 0.5
"""A group waits at most this long for the previous write."""


@dataclass(frozen=True, slots=True, eq=False)
class _Reservation:
    edit: Callable[[AccessState], Tags]
    admit: Admit


class _Group:
    def __init__(self, first: _Reservation) -> None:
        self.members = [first]
        self.is_open = True
        """Nobody joins once the write has begun, because it must read the list after each member
        has arrived."""
        self.included: list[_Reservation] = []
        self.is_written = False
        self.ended = asyncio.Event()

    def edit(self, access: AccessState) -> Tags:
        """Applies the edits in the order of arrival, and leaves out those that are refused."""
        tags: Tags = {}
        self.included = []
        for member in self.members:
            try:
                own = member.edit(access)
            except Exception:  # The member's own write raises it again.
                continue
            # Deleting an absent tag changes nothing, but would discard the state's caches.
            own = {tag: blob for tag, blob in own.items() if blob or access.stored(tag)}
            access = access.updated(own)
            tags |= own
            self.included.append(member)
        return tags

    async def admit(self) -> None:
        for member in self.included:
            await member.admit()


class Reservations:
    """Writes the list entries of the repositories that are created through this node."""

    def __init__(self, transitions: Transitions) -> None:
        self._transitions = transitions
        self._newest: dict[str, _Group] = {}
        """The newest group of each actor, until it has ended."""

    async def write(self, actor: str, edit: Callable[[AccessState], Tags], admit: Admit) -> None:
        """Has the effect and the errors of ``Transitions.change``."""
        await require_sole_copy()
        own = _Reservation(edit, admit)
        group = self._newest.get(actor)
        if group and group.is_open and len(group.members) < GROUP_MAX:
            group.members.append(own)
            try:
                await group.ended.wait()
            finally:
                group.members.remove(own)
        else:
            group = await self._lead(actor, own)

        if not (group.is_written and own in group.included):
            await self._transitions.change(actor, edit, admit)

    async def _lead(self, actor: str, own: _Reservation) -> _Group:
        previous = self._newest.get(actor)
        group = self._newest[actor] = _Group(own)
        try:
            if previous:
                with suppress(TimeoutError):
                    await asyncio.wait_for(previous.ended.wait(), WAIT_S)
            else:
                await self._transitions.refresh()
            group.is_open = False
            if len(group.members) == 1:
                await self._transitions.change(actor, own.edit, own.admit, refreshed=not previous)
                group.included = [own]
                group.is_written = True
            else:
                with suppress(NodeError, AccessRefused):
                    await self._transitions.change(actor, group.edit, group.admit)
                    group.is_written = True
        finally:
            group.ended.set()
            if self._newest.get(actor) is group:
                del self._newest[actor]
        return group

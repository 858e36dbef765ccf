"""Chooses the level of a journal that is about to be converted (U6).

A disk from below the lowest level normally means that its cluster is being converted. But it may
also be an old copy, given to a node of a cluster that has reached the lowest level since. At the
highest level, that node would finalize an upgrade that its operator may still want to undo. So the
node asks its peers before it opens such a journal.
"""

import asyncio
import uuid
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path

from node.migrations.first_journal import stored_format
from node.ports.epochs import Origin
from node.ports.errors import TransportError
from node.protocol.levels import FINAL, INITIAL, LOWEST, Levels
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch, MemberState
from node.storage.journal.levels import BASE_FORMAT
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME

Ask = Callable[[NodeId], Awaitable[Pong]]


async def converted_levels(data_dir: Path, peers: Iterable[NodeId], ask: Ask) -> Levels:
    """Returns the levels that a conversion gives to a member.
    Asks nobody if the journal needs no conversion."""
    if not await asyncio.to_thread(_may_be_old, data_dir / FOLDER_NAME / FILE_NAME):
        return FINAL
    answers = await asyncio.gather(*(_is_unfinalized(peer, ask) for peer in peers))
    return INITIAL if any(answers) else FINAL


def _may_be_old(journal: Path) -> bool:
    return journal.exists() and (stored_format(journal) or 0) < BASE_FORMAT


async def _is_unfinalized(peer: NodeId, ask: Ask) -> bool:
    """Only a member knows its cluster's level. A new journal has the lowest one in any cluster."""
    with suppress(TransportError):
        pong = await ask(peer)
        record = pong.member_record
        is_member = record is not None and record.state is MemberState.MEMBER
        return is_member and pong.levels.active == LOWEST
    return False


class NoJournal:
    """Implements ``ports.Origins`` for a node that has not opened its journal, and sends only
    pings without an epoch. Its peers record nothing about those."""

    own = Origin(JournalEpoch(incarnation=1, journal="", boot=0, boot_id="", writes=0))

    def admits(self, node: NodeId, epoch: JournalEpoch) -> bool:
        return False

    def counts(self, node: NodeId, origin: Origin) -> bool:
        return True

    def next_id(self) -> str:
        return uuid.uuid4().hex

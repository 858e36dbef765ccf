"""Implements ``ports.JournalIntegrity`` in memory.
It reports only the damage listed in ``MemoryJournal.damaged``."""

import math
from collections.abc import Mapping, Sequence
from typing import Protocol

from node.common.ports.epochs import Epochs
from node.common.ports.errors import DamagedPart, JournalDamaged
from node.common.ports.integrity import HistoryPlace, NamedFiles
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import ORIGIN, Digest, Position, RepoId
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState
from tests.support.fakes.rows import Row


class Damageable(Protocol):
    """The parts of ``MemoryJournal`` needed for checks and repairs."""

    _rows: dict[RepoId, Row]

    @property
    def epochs(self) -> Epochs: ...

    @property
    def damages(self) -> Sequence[JournalDamaged]: ...

    def repaired(self, damage: JournalDamaged) -> None: ...

    def reset_feed(self) -> None: ...


class MemoryIntegrity:
    """A repair removes the damage, and appends the damaged part to ``repaired``."""

    def __init__(self, journal: Damageable) -> None:
        self._journal = journal
        self.repaired: list[DamagedPart] = []
        self.untouched = False
        self.place = HistoryPlace()
        self.forks_checked = False
        self.torn = ""
        """The simulated SQLite corruption message for the file.
        Rewriting the file clears the message."""

    async def keys(self, after: str, limit: int) -> Sequence[RepoId]:
        later = [repository for repository in sorted(self._journal._rows) if repository > after]
        return later[:limit]

    async def marked(self, limit: int) -> Sequence[RepoId]:
        return [
            name
            for name, row in self._journal._rows.items()
            if row.register and row.register.marked
        ][:limit]

    async def file_prefixes(self) -> set[str]:
        return {file.sha256[:2] for file in (await self.named_files("")).listed}

    async def named_files(self, prefix: str) -> NamedFiles:
        rows = self._journal._rows.values()
        listed = {each.file for row in rows if row.register for each in row.register.files.values()}
        requests = (
            request
            for row in rows
            if row.record.in_doubt
            for request in row.record.in_doubt.requests
        )
        accepted = {file for request in requests if request.lfs for file in request.lfs.adds}
        return NamedFiles(
            *(
                {file for file in files if file.sha256.startswith(prefix)}
                for files in (listed, accepted)
            )
        )

    async def aside(self, cause: Cause | None = None) -> Sequence[RepoId]:
        rows = sorted(self._journal._rows.items())
        return [name for name, row in rows if row.aside and cause in (None, row.aside.cause)]

    async def committed(self, repository: RepoId) -> Position:
        row = self._journal._rows.get(repository)
        return row.record.committed if row else ORIGIN

    async def verify(
        self, repository: RepoId, since: int
    ) -> tuple[Sequence[JournalDamaged], int | None]:
        return [damage for damage in self._journal.damages if damage.repository == repository], None

    async def verify_live(self, repository: RepoId) -> Sequence[JournalDamaged]:
        found, _ = await self.verify(repository, 0)
        return found

    async def intact_among(self, repositories, members):
        """Leaves every repository to the full check."""
        return []

    async def folder_names(self, repositories):
        return set()

    async def old_history(self) -> Mapping[RepoId, int]:
        return {}

    async def verify_old(self, repository: RepoId, since: int) -> tuple[bool, int]:
        return True, since + 200

    async def rotation_place(self) -> HistoryPlace:
        return self.place

    async def keep_rotation_place(self, place: HistoryPlace) -> None:
        self.place = place

    async def are_forks_checked(self) -> bool:
        return self.forks_checked

    async def note_forks_checked(self) -> None:
        self.forks_checked = True

    async def verify_database(self, rest_s: float, whole_bytes_max: float = math.inf) -> str:
        found = (d.detail for d in self._journal.damages if d.part is DamagedPart.DATABASE)
        return self.torn or next(found, "")

    async def compressible(self, after: str, limit: int) -> Sequence[RepoId]:
        return []

    async def compress(self, repository: RepoId, before_ms: int) -> int | None:
        return None

    async def erase_deleted(self) -> bool:
        return True

    async def reindex(self) -> None:
        self._journal.reset_feed()

    async def rebuild(self) -> None:
        assert self._journal.epochs.member_record.state is MemberState.REJOINING
        self.repaired.append(DamagedPart.DATABASE)
        self.torn = ""

    async def repair_history(self, entry: HistoryEntry) -> None:
        self._repair(entry.change.repository, DamagedPart.HISTORY, DamagedPart.CERTIFICATE)

    async def repair_value(self, value: Register) -> bool:
        self._repair(value.repository, DamagedPart.VALUE, DamagedPart.REFS)
        return True

    async def repair_index(self, repository: RepoId) -> None:
        self._repair(repository, DamagedPart.INDEX)

    async def waited_for(self, repository: RepoId) -> Sequence[PackRef]:
        return []

    async def repair_pack(self, pack: InlinePack) -> None:
        return None

    async def drop_pack(self, sha256: Digest) -> None:
        return None

    async def clear_set_aside(self, repository: RepoId, aside: SetAside | None) -> SetAside | None:
        row = self._journal._rows.get(repository)
        if row is None or row.aside != aside:
            return row.aside if row else None
        row.aside = None
        return None

    def _repair(self, repository: RepoId, *parts: DamagedPart) -> None:
        for damage in self._journal.damages:
            if damage.repository == repository and damage.part in parts:
                self.repaired.append(damage.part)
                self._journal.repaired(damage)

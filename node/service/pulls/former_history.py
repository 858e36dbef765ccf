"""Finds the former history that a restored repository keeps for its pull requests
(``catalog/former_history.py``)."""

from contextlib import aclosing, suppress
from functools import partial

from node.cluster.replica.history import History
from node.common.lru_cache import LruCache
from node.common.ports.errors import HistorySkipped
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.catalog.former_history import Era, Unreadable, decoded, former_refs
from node.service.metadata.loader import Loader
from node.service.read.eras import BlockCache, EraReader
from node.service.write.restores import CREATION_WITHIN

CACHED_SPANS_MAX = 32_768


class FormerHistory:
    def __init__(self, history: History, loader: Loader) -> None:
        self._history = history
        self._loader = loader
        self._eras = LruCache[object, list[Era]](CACHED_SPANS_MAX)
        self._blocks = BlockCache()

    async def eras(self, register: Register) -> list[EraReader]:
        """Returns the eras that lead up to the repository's own history, newest first. A recovery,
        or a backup without history, ends that chain. Raises ``NodeError``."""
        oids = tuple(register.refs[ref].oid for ref in reversed(former_refs(register)))
        if not oids:
            return []
        key = register.repository, register.deleted_at_version, oids
        eras = self._eras.get(key)
        if eras is None:
            creation = await creation_of(self._history, register)
            if creation is None:
                return []
            eras = await self._chain(register, creation, oids)
            self._eras.put(key, eras, 1 + sum(len(era.spans) for era in eras))
        return [self._reader(register, era) for era in eras]

    async def _chain(
        self, register: Register, creation: Change, oids: tuple[Oid, ...]
    ) -> list[Era]:
        eras = []
        with suppress(Unreadable):
            for oid in oids:
                era = decoded(await self._message(register, oid), Era)
                if not era.is_restored_by(creation):
                    break
                eras.append(era)
                reader = self._reader(register, era)
                earlier = await creation_of(reader, reader.register)
                if earlier is None:
                    break
                creation = earlier
        return eras

    def _reader(self, register: Register, era: Era) -> EraReader:
        return EraReader(era, register.voters, partial(self._message, register), self._blocks)

    async def _message(self, register: Register, oid: str) -> bytes:
        commits = await self._loader.commits(register, [Oid(oid)])
        message, _ = commits[Oid(oid)]
        return message


async def creation_of(history: History, register: Register) -> Change | None:
    """Returns ``None`` if that change is lost."""
    versions = range(register.deleted_at_version + 1, register.position.version + 1)
    with suppress(HistorySkipped):
        async with aclosing(history.forward(register, versions[:CREATION_WITHIN])) as entries:
            async for entry in entries:
                if entry.change.kind is ChangeKind.CREATE:
                    return entry.change
    return None

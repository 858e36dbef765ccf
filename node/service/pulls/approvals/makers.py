"""Finds out who has made a repository's token, key or CI job, and so answers for its pushes.

A push bears only the credential's name. By now, that credential may have been revoked, or another
may have its name. So the history of the access records is read from the time of the push on, and
every maker of a credential with that name counts. A wrong clock can only hide a credential
entirely, or one whose name was given again at that moment. The former makes the result incomplete.
"""

from contextlib import aclosing
from typing import NamedTuple

from cachetools import FIFOCache

from node.common.ports.errors import HistorySkipped
from node.protocol.model.ids import RefName, RepoId
from node.records.access.actors import Actor
from node.records.access.credentials.makers import Made, makers_of
from node.records.access.credentials.succession import held
from node.records.access.hooks.hooks import OPERATOR
from node.records.access.records import keys_of, tag_of, tokens_of
from node.records.pulls.edits import joined
from node.records.pulls.people import Makers
from node.service.access.authorizer import Access
from node.service.access.record_history import RecordHistory, RecordLost

CHANGES_MAX = 65_536
"""How many changes of the access records one search reads."""
SEARCHES_MAX = 2048
"""How many results are kept, so that the next search reads only what is new."""

_UNKNOWN = ""


class _Search(NamedTuple):
    version: int
    tag: RefName
    """Where the repository's record is at that version."""
    makers: tuple[str, ...] = ()


class CredentialMakers:
    def __init__(self, records: RecordHistory, access: Access) -> None:
        self._records = records
        self._access = access
        self._searches = FIFOCache[object, _Search](SEARCHES_MAX)

    async def of(self, repository: RepoId, credential: str, since_ms: int) -> Makers:
        """Returns who has made the credentials that have had this name since that time.
        Raises ``NodeError``."""
        # The history is read second, so it has every credential that this state no longer has.
        record = self._access.state.repository(repository)
        label = Actor.parse(credential).label
        present = tokens_of(record).get(label) or keys_of(record).get(label)
        found = [_makers(each) for each in (present, record.jobs.get(label)) if each]
        try:
            found.append(await self._in_history(repository, credential, since_ms))
        except HistorySkipped, RecordLost:
            found.append((_UNKNOWN,))

        names = joined(*found) or (_UNKNOWN,)
        accounts = tuple(name for name in names if name not in (_UNKNOWN, OPERATOR))
        return Makers(accounts, is_complete=_UNKNOWN not in names)

    async def _in_history(
        self, repository: RepoId, credential: str, since_ms: int
    ) -> tuple[str, ...]:
        register = await self._records.register()
        version = register.position.version
        holder, label = Actor.parse(credential)
        key = repository, credential, since_ms
        search = self._searches.get(key)
        if search is None or search.version > version:
            search = _Search(await self._records.version_at(register, since_ms), tag_of(holder))
        if version - search.version > CHANGES_MAX:
            return *search.makers, _UNKNOWN

        _, tag, makers = search
        async with aclosing(self._records.edits(register, tag, search.version)) as edits:
            async for edit in edits:
                for record in (edit.before, edit.after):
                    found = held(record, label)
                    if found and not isinstance(found.value, str):
                        makers = joined(makers, _makers(found.value))
                tag = edit.tag
        self._searches[key] = _Search(version, tag, makers)
        return makers


def _makers(credential: Made) -> tuple[str, ...]:
    """Includes the earlier makers, because a handover leaves the secret as it is."""
    return makers_of(credential) or (OPERATOR if credential.by else _UNKNOWN,)

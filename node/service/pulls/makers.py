"""Finds out who has made a repository's token, key or CI job, and so answers for its pushes.

A push bears only the credential's name. By now, that credential may have been revoked, or another
may have its name. So the history of the access records is read from the time of the push on, and
every maker of a credential with that name counts. A wrong clock can only hide a credential
entirely, or one whose name was given again at that moment. The former makes the result incomplete.
"""

from contextlib import aclosing
from typing import NamedTuple

from node.access.actors import Actor
from node.access.records import Record, keys_of, tag_of, tokens_of
from node.access.succession import held
from node.common.bounded_dict import BoundedDict
from node.ports.errors import HistorySkipped
from node.protocol.model.ids import RefName, RepoId
from node.pulls.edits import joined
from node.pulls.people import Makers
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
    authors: tuple[str, ...] = ()
    """The credentials with which the one in question was made."""


class CredentialMakers:
    def __init__(self, records: RecordHistory, access: Access) -> None:
        self._records = records
        self._access = access
        self._searches = BoundedDict[object, _Search](SEARCHES_MAX)

    async def of(self, repository: RepoId, credential: str, since_ms: int) -> Makers:
        """Returns who has made the credentials that have had this name since that time.
        Raises ``NodeError``."""
        # The history is read second, so it has every credential that this state no longer has.
        record = self._access.state.repository(repository)
        label = Actor.parse(credential).label
        present = tokens_of(record).get(label) or keys_of(record).get(label)
        present_authors = [each.by for each in (present, record.jobs.get(label)) if each]
        try:
            earlier = await self._in_history(repository, credential, since_ms)
        except (HistorySkipped, RecordLost):
            earlier = (_UNKNOWN,)

        actors = [Actor.parse(each) for each in joined(earlier, present_authors) or [_UNKNOWN]]
        people = [each for each in actors if not each.is_operator]
        accounts = [each.holder for each in people if each.holder]
        return Makers(joined(accounts), is_complete=len(accounts) == len(people))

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
            return *search.authors, _UNKNOWN

        _, tag, authors = search
        async with aclosing(self._records.edits(register, tag, search.version)) as edits:
            async for edit in edits:
                authors = joined(authors, _author(edit.before, label), _author(edit.after, label))
                tag = edit.tag
        self._searches[key] = _Search(version, tag, authors)
        return authors


def _author(record: Record | None, label: str) -> list[str]:
    found = held(record, label)
    return [] if found is None or isinstance(found.value, str) else [found.value.by]

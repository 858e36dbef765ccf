"""The cluster records that list the sessions that were ended by signing out.

A session is listed until its cookie would have expired. The holders of sessions are spread over 256
records, and each sign-out removes what has expired from the record that it writes. A holder has at
most ``LISTED_MAX`` entries. Beyond that, the oldest entries become one that ends every session of
that holder up to their age.

A restore leaves these records out, and a rollback loses the latest. So a session is also bound to
its *origin*: the cluster's ID, and the generation that each rollback changes.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import NamedTuple, Self

import msgspec

from node.protocol.model.ids import digest_of
from node.records.catalog.repositories import Lists

PREFIX = "sign-outs/"
LISTED_MAX = 32

_DIGITS = 16
_RECORD_DIGITS = 2


class Session(NamedTuple):
    """What identifies one sign-in."""

    id: str
    holder: str
    """A digest of the name that the credential's holder had at the sign-in."""
    origin: str
    version: int
    """The version of the access records at the sign-in. It orders sessions without a clock."""
    ends_ms: int = 0

    @property
    def word(self) -> str:
        return f"{self.id}.{self.holder}.{self.origin}.{self.version}"

    @classmethod
    def of(cls, word: str, ends_ms: int) -> Self:
        identifier, holder, origin, version = word.split(".")
        return cls(identifier, holder, origin, int(version), ends_ms)


class _Entry(msgspec.Struct, frozen=True, array_like=True):
    version: int
    ends_ms: int
    id: str = ""
    """If it is empty, the entry ends all of the holder's sessions up to ``version``."""

    def ends(self, session: Session) -> bool:
        return self.id == session.id if self.id else session.version <= self.version


_Record = Mapping[str, Sequence[_Entry]]


def short_digest(*words: str) -> str:
    return digest_of(*words)[:_DIGITS]


def has_ended(lists: Lists, session: Session, origin: str) -> bool:
    entries = _record_of(lists, session).get(session.holder, ())
    return session.origin != origin or any(each.ends(session) for each in entries)


def ending(lists: Lists, session: Session, origin: str, earliest_ms: int) -> dict[str, bytes]:
    """Returns the record that ends the session, or nothing if it has ended already."""
    if has_ended(lists, session, origin):
        return {}
    record = {
        holder: [each for each in entries if each.ends_ms > earliest_ms]
        for holder, entries in _record_of(lists, session).items()
    }
    new = _Entry(session.version, session.ends_ms, session.id)
    record[session.holder] = _bounded([*record.get(session.holder, ()), new])
    listed = {holder: entries for holder, entries in record.items() if entries}
    return {_key_of(session): msgspec.json.encode(listed)}


def _bounded(entries: list[_Entry]) -> list[_Entry]:
    if len(entries) <= LISTED_MAX:
        return entries
    first, second, *rest = sorted(entries, key=attrgetter("version"))
    return [_Entry(second.version, max(first.ends_ms, second.ends_ms)), *rest]


def _key_of(session: Session) -> str:
    return PREFIX + session.holder[:_RECORD_DIGITS]


def _record_of(lists: Lists, session: Session) -> _Record:
    blob = lists.cluster.get(_key_of(session))
    return _decoded(blob) if blob else {}


@lru_cache(maxsize=256)
def _decoded(blob: bytes) -> _Record:
    return msgspec.json.decode(blob, type=dict[str, list[_Entry]])

"""Finds the tokens, keys and CI jobs that an account has created, through the index."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.credentials.makers import Made
from node.records.access.entries import inline
from node.records.access.offboarding.effects import Patch
from node.records.access.records import Record, RepositoryRecord, keys_of, tokens_of
from node.records.access.state import AccessState
from node.records.access.terms import Term, maker_of
from node.records.catalog.index import Kind

TrashSearch = Callable[[Kind, Sequence[str], str], Iterable[RepoId]]
"""Finds repositories in the trash, by a kind of term, its texts, and the ID to start after."""


class Held(NamedTuple):
    """A credential, and where it is kept."""

    holder: str
    label: str
    credential: Made
    trashed: RepoId | None = None
    """The ID of the holder, if that is a repository in the trash."""


Found = Iterator[tuple[str, list[Held]]]
"""The credentials at each position of a search, which can resume after any position."""


class Creations:
    """The credentials that one account has created, under any of its names."""

    def __init__(self, access: AccessState, account: str, trash: TrashSearch) -> None:
        self._access = access
        self._account = account
        self._names = access.names_of(account)
        self._trash = trash

    def in_records(self, after: str = "") -> Found:
        for holder in self._indexed(Term.MAKER, after):
            yield holder, self._own(held_by(holder, self._access.record(holder)))

    def in_trash(self, after: str = "") -> Found:
        for key in self._trash(Kind.TRASH_MAKER, self._names, after):
            yield key, self._own(self._in_trash(key))

    def in_parts(self, after: str = "") -> Found:
        """Finds the tokens of holders that have many, also in the trash."""
        for position in self._indexed(Term.MAKER_ENTRY, after):
            part, _, label = position.partition("/")
            yield position, self._own(self.in_part(part, label))

    def candidates_in_trash(self) -> Iterator[Held]:
        """Yields all credentials of the repositories in the trash in which the account is the maker
        or a parent of one, without the tokens in parts."""
        after = ""
        while keys := list(self._trash(Kind.TRASH_MAKER, self._names, after)):
            yield from (each for key in keys for each in self._in_trash(key))
            after = keys[-1]

    def _in_trash(self, key: RepoId) -> list[Held]:
        name = self._access.lists.name_of(key).lower()
        return held_by(name, saved_settings(self._access, key), key)

    def in_part(self, part: str, label: str) -> Iterator[Held]:
        access = self._access
        holder = access.holder_of(part)
        if holder:
            token = tokens_of(holder.value).get(label)
            if token:
                yield Held(holder.name, label, token)
            return
        for key in self._trash(Kind.TRASH_PART, [part], ""):
            token = tokens_of(saved_settings(access, key)).get(label)
            if token:
                yield Held(access.lists.name_of(key).lower(), label, token, key)

    def _indexed(self, kind: Term, after: str) -> Iterator[str]:
        names = merge(*(self._access.names(kind, name, after) for name in self._names))
        return (name for name, _ in groupby(names))

    def _own(self, found: Iterable[Held]) -> list[Held]:
        return [each for each in found if maker_of(each.credential) in self._names]


def held_by(holder: str, record: Record | None, trashed: RepoId | None = None) -> list[Held]:
    """Returns the credentials in a record, without the tokens in a part."""
    held: dict[str, Made] = {
        **inline(tokens_of(record)),
        **keys_of(record),
        **getattr(record, "jobs", {}),
    }
    return [Held(holder, label, held[label], trashed) for label in sorted(held)]


def revocations(settings: RepositoryRecord | None, makers: Sequence[str]) -> Patch:
    """Returns the fields of a patch that revokes the credentials of these makers, or all if there
    are none."""
    patch: dict[str, dict[str, None]] = {}
    for field in ("tokens", "keys", "jobs"):
        for label, each in getattr(settings, field, {}).items():
            if not makers or maker_of(each) in makers:
                patch.setdefault(field, {})[label] = None
    return patch


def saved_settings(access: AccessState, repository: RepoId) -> RepositoryRecord | None:
    """Returns the settings that an undelete would restore, if the repository is in the trash."""
    listing = access.lists.get(repository)
    if listing and listing.state == "trash" and listing.settings:
        return access.bound(listing.settings)
    return None


def no_trash(kind: Kind, texts: Sequence[str], after: str) -> Iterable[RepoId]:
    """The ``TrashSearch`` of a caller that ignores the trash."""
    return ()

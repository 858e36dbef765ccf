"""A secondary index of the list of repositories, for finding entries by live name, by state, and so
on.

An index is a sorted set of *terms*. Each entry contributes a few terms, which depend on that entry
alone. A term consists of a letter for its kind, a sort text, and the entry's key (omitted if it
equals the text). A space separates the text from the key, because a space sorts before every
character allowed in a name.

If the list is on disk, the terms are in a file (N7), together with those of ``access/terms.py``,
and only recent changes are in memory.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from enum import StrEnum
from math import isqrt
from typing import Protocol

from node.protocol.model.ids import RepoId
from node.protocol.model.table import SMALL_MAX
from node.records.access.credentials.makers import parents_of
from node.records.access.records import RepositoryRecord
from node.records.catalog.repositories import Entry

INSERTS_MAX = 100
"""If more terms than this change at once, the terms in memory are sorted again instead of being
inserted one by one."""

_ACCOUNT = re.compile(r"[!-~]{1,64}")
"""What a term needs of an account's name.
An import may give a credential any text as its creator."""

Changes = dict[str, bool]
"""Maps each changed term to true if it was added to the index, or to false if it was removed."""


class Kind(StrEnum):
    """The kinds of index terms.
    Each kind selects some of the entries and sorts them in its own order."""

    ID = "i"
    """Every repository, by its id."""
    NAME = "n"
    """Live repositories, by their name in lower case."""
    ALIAS = "a"
    """Each repository's current and former names, sorted by its id.
    A name that equals the id is omitted."""
    TRASH = "t"
    """Repositories in the trash, by their id."""
    TRASH_OWNER = "w"
    """Repositories in the trash, by their owner."""
    TRASH_MAKER = "m"
    """Repositories in the trash, by the accounts that have created the tokens, keys and CI jobs in
    their saved settings."""
    TRASH_PART = "q"
    """Repositories in the trash, by the ID of the part that holds their tokens
    (``access/parts.py``)."""
    EXPIRY = "x"
    """Repositories in the trash, by ``Listing.until_ms`` with leading zeros."""
    PENDING = "p"
    """Repositories with an unfinished transition, by their id."""
    FIRST_VOTERS = "v"
    """Every repository, sorted by the comma-separated list of its first voters."""
    OUTPOSTS = "o"
    """Repositories that have outposts, by their id."""


class SavedTerms(Protocol):
    """The terms in a file."""

    def terms(self, after: str, before: str, limit: int) -> list[str]:
        """Returns the first ``limit`` terms between the two bounds, in order."""


class Index:
    """The terms of the current version of the list."""

    def __init__(self, saved: SavedTerms | None = None) -> None:
        self.unsaved: Changes = {}
        """The changes that are not in the file yet. They take precedence over the saved terms."""
        self._saved = saved
        self._added: list[str] = []
        """A sorted list of the terms that were added but not yet saved."""

    def page(self, kind: Kind, after: str, limit: int) -> list[tuple[str, RepoId]]:
        """Returns up to ``limit`` (text, key) pairs whose text sorts after ``after``."""
        return self._between(f"{kind}{after.partition(' ')[0]}!", chr(ord(kind) + 1), limit)

    def having(self, kind: Kind, text: str, after: str, limit: int) -> list[RepoId]:
        """Returns one page of the keys that are indexed under ``text``.
        A key that equals ``text`` is not found."""
        return [key for _, key in self._between(f"{kind}{text} {after}", f"{kind}{text}!", limit)]

    def update(self, changes: Changes) -> None:
        self.unsaved |= changes
        if len(changes) > INSERTS_MAX:
            self._sort()
            return
        for term, present in changes.items():
            at = bisect_left(self._added, term)
            is_listed = self._added[at : at + 1] == [term]
            if present and not is_listed:
                self._added.insert(at, term)
            elif is_listed and not present:
                del self._added[at]

    def mark_saved(self, changes: Changes) -> None:
        """Removes the saved changes from ``unsaved``, except for terms that have changed again
        since the save."""
        self.unsaved = {
            term: present for term, present in self.unsaved.items() if changes.get(term) != present
        }
        self._sort()

    def _sort(self) -> None:
        self._added = sorted(term for term, present in self.unsaved.items() if present)

    def terms(self, after: str, before: str, limit: int) -> list[str]:
        """Returns the first ``limit`` terms between the two bounds, in order."""
        first = bisect_right(self._added, after)
        added = [term for term in self._added[first : first + limit] if term < before]
        saved = list[str]()
        while self._saved is not None and len(saved) < limit:
            page = self._saved.terms(after, before, limit)
            saved += [term for term in page if term not in self.unsaved]
            if len(page) < limit:
                break
            after = page[-1]
        # A thread may see a term in both layers while it is being saved.
        return sorted({*added, *saved})[:limit]

    def _between(self, after: str, before: str, limit: int) -> list[tuple[str, RepoId]]:
        parts = (term[1:].partition(" ") for term in self.terms(after, before, limit))
        return [(text, RepoId(key or text)) for text, _, key in parts]


class FrozenIndex:
    """A set of terms that never changes. A modified copy shares most of them with the original."""

    def __init__(self, saved: SavedTerms | None = None, changes: Changes | None = None) -> None:
        self._saved = saved
        self._index = Index(saved)
        self._index.update(changes or {})
        self.terms = self._index.terms if changes or saved is None else saved.terms

    def changed(self, changes: Changes) -> FrozenIndex:
        """Returns a copy with these changes. Terms in memory are merged into one layer once there
        are many changes. A copy costs as much as all changes, and a merge as much as all terms, so
        the limit grows with the root of their number."""
        saved = self._saved
        added = len(changes)
        changes = self._index.unsaved | changes
        most = (
            max(SMALL_MAX, isqrt(added * len(saved.unsaved)))
            if isinstance(saved, Index)
            else SMALL_MAX
        )
        if len(changes) <= most or not isinstance(saved, Index | None):
            return FrozenIndex(saved, changes)
        merged = Index()
        merged.update(
            {
                term: True
                for term, present in ((saved.unsaved if saved else {}) | changes).items()
                if present
            }
        )
        return FrozenIndex(merged)


class IndexVersion:
    """The terms that a changing ``Index`` had at one version. It refers only to later versions, so
    it is freed with the last state that needs it. Any thread may read it."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._later: tuple[Changes, IndexVersion] | None = None
        """The changes that lead back from the next version to this one, and that version."""

    def updated(self, changes: Changes) -> IndexVersion:
        """Changes the index, and returns its new version.
        Each change must reverse the present state of its term."""
        if not changes:
            return self
        later = IndexVersion(self._index)
        self._later = {term: not present for term, present in changes.items()}, later
        self._index.update(changes)
        return later

    def terms(self, after: str, before: str, limit: int) -> list[str]:
        while True:
            newest = self
            undone = Changes()
            while newest._later is not None:
                back, newest = newest._later
                undone = {
                    term: present for term, present in back.items() if after < term < before
                } | undone
            index = FrozenIndex(self._index, undone) if undone else self._index
            found = index.terms(after, before, limit)
            # Otherwise the index has changed while this thread was reading it.
            if newest._later is None:
                return found


def changes_between(
    before: Mapping[RepoId, Entry | None], after: Mapping[RepoId, Entry | None]
) -> Changes:
    """Returns the terms to add and remove when the entries change from ``before`` to ``after``."""
    old, new = (
        {term for key, entry in each.items() if entry for term in terms_of(key, entry)}
        for each in (before, after)
    )
    return dict.fromkeys(old - new, False) | dict.fromkeys(new - old, True)


def terms_of(key: str, entry: Entry) -> list[str]:
    terms = [f"{Kind.ALIAS}{entry.leads_to} {key}"] if entry.leads_to else []
    if (listing := entry.listing) is None:
        return terms
    name = listing.name.lower() or key
    terms += [Kind.ID + key, Kind.FIRST_VOTERS + ",".join(listing.nodes) + " " + key]
    if listing.state == "live":
        terms.append(Kind.NAME + (key if name == key else f"{name} {key}"))
    elif listing.state == "trash":
        owner = name.partition("/")[0]
        until = f"{listing.until_ms:020}"
        terms += [
            Kind.TRASH + key,
            f"{Kind.TRASH_OWNER}{owner} {key}",
            f"{Kind.EXPIRY}{until} {key}",
        ]
        terms += _credential_terms(key, listing.settings) if listing.settings else []
    if listing.pending:
        terms.append(Kind.PENDING + key)
    if listing.outposts:
        terms.append(Kind.OUTPOSTS + key)
    return terms


def _credential_terms(key: str, saved: RepositoryRecord) -> list[str]:
    origins = {each.by for held in (saved.tokens, saved.keys, saved.jobs) for each in held.values()}
    makers = {parent.holder for by in origins for parent in parents_of(by)}
    terms = [
        f"{Kind.TRASH_MAKER}{maker} {key}" for maker in sorted(makers) if _ACCOUNT.fullmatch(maker)
    ]
    return terms + [
        f"{Kind.TRASH_PART}{part.id} {key}"
        for field, part in saved.parts.items()
        if field == "tokens"
    ]

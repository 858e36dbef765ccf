"""The access records at one version, on which a node bases every access decision.

An ``AccessState`` consists of the blobs by tag, and an index of their terms (``terms.py``). Both
are read on demand, so the same code serves records in memory and on disk (N7). On disk, any lookup
may raise ``ListUnreadable``.

A term is only a hint: it counts if the tag that it leads to has that term in this state. A damaged
index therefore grants nothing. It lifts no restriction either, as long as restrictions are read
from their records and never searched for.

A state never changes, so a reader can keep using an old state while the node switches to a new one.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from heapq import merge
from itertools import groupby, takewhile
from operator import attrgetter
from typing import Any, NamedTuple, Protocol, Self

from node.common.lru_cache import LruCache
from node.protocol.levels import HIGHEST
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.refs import RefTable
from node.protocol.model.table import Table
from node.records.access import parts
from node.records.access.credentials.tokens import Token
from node.records.access.entries import Entries, PartEntry, dropped_tag, inline
from node.records.access.hooks.hooks import PREFIX, Hook
from node.records.access.records import (
    KEYS_TAG,
    ROLES,
    Group,
    Record,
    Removed,
    RepositoryRecord,
    User,
    grants_of,
    tag_of,
    tokens_of,
)
from node.records.access.terms import (
    IN_PARTS,
    Stored,
    Term,
    in_part_text,
    prefix_of,
    subject_text,
    target_of,
)
from node.records.catalog.index import Changes, FrozenIndex
from node.records.catalog.repositories import LIST_PREFIXES, Lists, is_access_tag, stays_on_disk

CACHED_BYTES_MAX = 4 << 20
"""Limits each cache of decoded tags, by the size of their blobs.
A full cache takes about five times as much memory."""
ENTRY_BYTES = 200
"""The size that each cached entry counts in addition to its blob."""
ABSENT_MAX = 10_000
ROLES_MAX = 10_000
"""For how many pairs of a holder and a target the roles are cached."""
PAGE = 512
FIRST_PAGE = 8
"""A search first reads few terms, because most have one match."""

_NAME = attrgetter("name")
_NOTHING_SET = RepositoryRecord()
_UNREADABLE = RepositoryRecord(archived=True)
"""The settings used if a record is unreadable.
The rules are unknown, so the repository is private and refuses pushes."""
_CREDENTIALS = (Term.TOKEN, Term.TOKEN_ENTRY, Term.KEY, Term.SUBJECT)

_decoded = LruCache[RefName, Stored](CACHED_BYTES_MAX)
"""Shared by all states, so that a new version need not decode the unchanged records again.
It keeps only one version of a tag, because each job token makes a new version of its holder."""


class HeldToken(NamedTuple):
    """A token with its holder and name."""

    holder: str
    """An account, or a repository."""
    name: str
    token: Token


class Found(NamedTuple):
    """A match of a search."""

    name: str
    """The name in the term, which is normally that of a record."""
    tag: RefName
    value: Record | None
    """The tag's record.
    It is ``None`` only in a search for unreadable tags, or for the tags of parts."""


class Blobs(Protocol):
    """An immutable mapping from tags to blobs: either a ``Table`` in memory, or ``StoredBlobs``."""

    def get(self, key: RefName, default: Any = None) -> Any: ...

    def changed(self, changes: Mapping[RefName, bytes | None]) -> Self: ...


class _Parts:
    """The entries of parts in one state. Cached records refer to this, so it must not refer to the
    state in turn: such a cycle would keep outdated states in memory."""

    def __init__(self, blobs: Blobs, index: FrozenIndex) -> None:
        self._blobs = blobs
        self._index = index
        self._cache = LruCache[RefName, tuple[bytes | None]](ABSENT_MAX)

    def entry(self, tag: RefName) -> bytes | None:
        cached = self._cache.get(tag)
        if cached is None:
            cached = self._cache.put(tag, (self._blobs.get(tag),))
        return cached[0]

    def entry_keys(self, part: str, after: str, limit: int) -> list[str]:
        prefix = prefix_of(Term.ENTRY, part)
        terms = self._index.terms(f"{prefix}{after.partition(' ')[0]}!", f"{prefix}\x7f", limit)
        return [target_of(term)[0] for term in terms]


class _Caches:
    """The lookups in one state.
    Misses have a cache of their own, so that asking for unknown names evicts no record."""

    __slots__ = ("absent", "bound", "found", "parts", "roles", "stored")

    def __init__(self) -> None:
        self.stored = LruCache[RefName, Stored](CACHED_BYTES_MAX)
        self.parts: _Parts | None = None
        self.bound = LruCache[RefName, Record](CACHED_BYTES_MAX)
        self.found = LruCache[tuple[Term, str], tuple[Found, ...]](CACHED_BYTES_MAX)
        self.absent = LruCache[RefName | tuple[Term, str], bool](ABSENT_MAX)
        self.roles = LruCache[tuple[str, str], Any](ROLES_MAX)


@dataclass(frozen=True, slots=True, eq=False)
class AccessState:
    """The records at one version of ``gitquorum/access``."""

    blobs: Blobs = field(default_factory=Table[RefName, bytes], repr=False)
    index: FrozenIndex = field(default_factory=FrozenIndex, repr=False)
    lists: Lists = field(default_factory=Lists, repr=False)
    """The catalog at the same version as the records, so that names and rights are consistent
    (N4)."""
    level: int = HIGHEST
    """The cluster's active level."""
    _caches: _Caches = field(default_factory=_Caches, repr=False)

    def updated(self, blobs: Mapping[RefName, bytes | None]) -> AccessState:
        """Returns a copy with the changed tags applied in memory. A ``None`` value deletes a tag.

        Raises:
            ValueError: an entry of the lists cannot be read.
        """
        listed = {tag: blob for tag, blob in blobs.items() if tag.startswith(LIST_PREFIXES)}
        lists = self.lists.updated(listed) if listed else self.lists
        rights = {tag: blob for tag, blob in blobs.items() if tag not in listed and tag != KEYS_TAG}
        if not rights:
            return replace(self, lists=lists)
        terms = term_changes({tag: self.blobs.get(tag) for tag in rights}, rights)
        for tag, blob in rights.items():
            if blob is None:
                _decoded.discard(tag)
        return AccessState(self.blobs.changed(rights), self.index.changed(terms), lists, self.level)

    def followed_by(
        self, blobs: Blobs, index: FrozenIndex, changed: Collection[RefName]
    ) -> AccessState:
        """Returns the records of a later version, in which only the ``changed`` tags differ.
        The other tags stay cached."""
        later = AccessState(blobs, index)
        later._caches.stored = self._caches.stored.without(changed)
        for tag in changed:
            _decoded.discard(tag)
        return later

    # ------------------------------------------------------------ tags and terms

    def stored(self, tag: RefName) -> Stored | None:
        """Returns a tag with its content, or ``None`` if there is no such tag."""
        caches = self._caches
        stored = caches.stored.get(tag)
        if stored is not None or caches.absent.get(tag):
            return stored
        if (blob := self.blobs.get(tag)) is None:
            caches.absent.put(tag, True, 1 + len(tag) // ENTRY_BYTES)
            return None
        size = ENTRY_BYTES + len(blob)
        stored = _decoded.put(tag, _decode(tag, blob), size)
        return caches.stored.put(tag, stored, size)

    def value(self, tag: RefName) -> Record | None:
        """Returns a tag's record, or ``None`` if the tag is absent, unreadable or not a record."""
        stored = self.stored(tag)
        return None if stored is None else self._record_in(stored)

    def _record_in(self, stored: Stored) -> Record | None:
        record = stored.record
        if not getattr(record, "parts", None) or record is None:
            return record
        cache = self._caches.bound
        size = ENTRY_BYTES + len(stored.blob)
        return cache.get(stored.tag) or cache.put(stored.tag, self.bound(record), size)

    def bound[Some: Record](self, record: Some) -> Some:
        """Makes the parts of a decoded record readable.
        Records that the state returns are bound already."""
        source = self._caches.parts or _Parts(self.blobs, self.index)
        self._caches.parts = source
        return parts.bound(record, source)

    def find(self, kind: Term, text: str = "", after: str = "", start: str = "") -> Iterator[Found]:
        """Yields the matches in the order of their names, reading the index page by page. Only
        names that sort after ``after`` and begin with ``start`` match. A name occurs once for each
        tag that has the term."""
        found = self._matches(kind, text, after, start)
        more = self._through_parts(kind, text, after, start) if kind in IN_PARTS else ()
        if not more:
            return found
        by_name = groupby(merge(found, more, key=_NAME), key=_NAME)
        return (next(matches) for _, matches in by_name)

    def _matches(self, kind: Term, text: str, after: str = "", start: str = "") -> Iterator[Found]:
        for term in self._terms(kind, text, after, start):
            name, tag = target_of(term)
            stored = self.stored(tag)
            if stored is not None and term in stored.terms:
                yield Found(name, tag, self._record_in(stored))

    def _through_parts(self, kind: Term, text: str, after: str, start: str) -> list[Found]:
        """Returns the records that match because of an entry in one of their parts.
        This costs a lookup for each such part."""
        holders = []
        reached = ""
        while entry := next(self._matches(Term.IN_PART, in_part_text(kind, text), reached), None):
            reached = entry.name
            holder = self.holder_of(reached)
            if holder and holder.name > after and holder.name.startswith(start):
                holders.append(holder)
        return sorted(holders, key=_NAME)

    def holder_of(self, part: str) -> Found | None:
        """Returns the record that names the part with this ID."""
        return next(iter(self.find_all(Term.PART, part)), None)

    def find_all(self, kind: Term, text: str = "") -> Sequence[Found]:
        """Like ``find``, but cached.
        It is meant for the terms that have few matches, and that many requests look up."""
        caches = self._caches
        key = (kind, text)
        found = caches.found.get(key)
        if found is not None or caches.absent.get(key):
            return found or ()
        found = tuple(self.find(kind, text))
        if found:
            tags = (self.stored(each.tag) for each in found)
            size = sum(ENTRY_BYTES + len(stored.blob) for stored in tags if stored)
            caches.found.put(key, found, size)
        elif kind not in _CREDENTIALS:  # anybody can invent any number of credentials
            caches.absent.put(key, True, 1 + len(text) // ENTRY_BYTES)
        return found

    def names(self, kind: Term, text: str = "", after: str = "", start: str = "") -> Iterator[str]:
        """Like ``find``, but yields each name once, and reads no record.
        These unchecked names must grant nothing."""
        names = (term.split(" ", 2)[1] for term in self._terms(kind, text, after, start))
        more = self._through_parts(kind, text, after, start) if kind in IN_PARTS else ()
        return (name for name, _ in groupby(merge(names, map(_NAME, more)) if more else names))

    def _terms(self, kind: Term, text: str, after: str, start: str) -> Iterator[str]:
        prefix = prefix_of(kind, text)
        limit = FIRST_PAGE
        first = prefix + start
        end = f"{prefix}{start}\x7f"
        reached = f"{prefix}{after.partition(' ')[0]}!" if after else prefix
        if start:
            previous_character = chr(max(ord(first[-1]), 1) - 1)
            just_before_first = f"{first[:-1]}{previous_character}\x7f"
            reached = max(reached, just_before_first)
        while True:
            page = self.index.terms(reached, end, limit)
            yield from page
            if len(page) < limit:
                return
            reached = page[-1]
            limit = min(8 * limit, PAGE)

    # ------------------------------------------------------------ records

    def record(self, name: str) -> Record | None:
        """Returns the record with this name, or ``None`` if it is absent or unreadable."""
        stored = self.stored(tag_of(name))
        return self._record_in(stored) if stored is not None and stored.name == name else None

    def user(self, name: str) -> User | None:
        record = self.record(name)
        return record if isinstance(record, User) else None

    def hook(self, name: str) -> Hook | None:
        record = self.record(name) if name.startswith(PREFIX) else None
        return record if isinstance(record, Hook) else None

    def admins(self) -> Iterator[str]:
        """Returns the names of the cluster admins."""
        return (found.name for found in self.find(Term.ADMIN))

    def members(self, name: str) -> Mapping[str, str]:
        """Returns a group's members with their roles.
        The result is empty if ``name`` is not a group."""
        record = self.record(name)
        return record.members if isinstance(record, Group) else {}

    def owner_grants(self, name: str) -> Mapping[str, str]:
        """Returns the roles in all repositories of an owner.
        ``name`` is that of the owner or of one of its repositories, and may be a former one."""
        return grants_of(self.record(self.present_owner(name.partition("/")[0])))

    def grants_on(self, name: str) -> tuple[Mapping[str, str], Mapping[str, str]]:
        """Returns the grants of the repository with this name, and those of its owner."""
        return self.named(name).grants, self.owner_grants(name)

    def repository(self, repository: str) -> RepositoryRecord:
        """Returns the settings of the repository with this id."""
        return self.named(self.lists.subject(repository))

    def named(self, name: str) -> RepositoryRecord:
        """Returns the settings stored under this name, whether or not such a repository exists."""
        stored = self.stored(tag_of(name))
        if stored is None:
            return _NOTHING_SET
        if stored.value is None:
            return _UNREADABLE
        record = self._record_in(stored)
        if isinstance(record, RepositoryRecord) and stored.name == name:
            return record
        return _NOTHING_SET

    def token(self, sha256: str) -> HeldToken | None:
        """Returns the token whose secret has this hash."""
        for found in self.find_all(Term.TOKEN, sha256):
            for name, token in inline(tokens_of(found.value)).items():
                if token.sha256 == sha256:
                    return HeldToken(found.name, name, token)
        for found in self.find_all(Term.TOKEN_ENTRY, sha256):
            holder = self.holder_of(found.name)
            if not holder:
                continue
            entry = self._entry(found)
            if entry and isinstance(entry.value, Token):
                return HeldToken(holder.name, entry.key, entry.value)
        return None

    def is_in_trash(self, sha256: str) -> bool:
        """Whether a token with this hash is in a part that has no record, but was not dropped."""
        ids = (found.name for found in self.find_all(Term.TOKEN_ENTRY, sha256))
        return any(
            self.holder_of(part) is None and self.stored(dropped_tag(part)) is None for part in ids
        )

    def expired_tokens(self, holder: str, now: datetime) -> Iterator[str]:
        """Yields the names of a holder's tokens whose lifetime in minutes is over."""
        tokens = tokens_of(self.record(holder))
        if not isinstance(tokens, Entries):
            return (name for name, token in tokens.items() if token.expires_at and token.ended(now))
        by_expiry = self.find(Term.EXPIRY, tokens.part.id)
        due = takewhile(lambda found: int(found.name) <= now.timestamp(), by_expiry)
        entries = map(self._entry, due)
        return (entry.key for entry in entries if entry and tokens[entry.key].ended(now))

    def admins_in(self, roles: Mapping[str, str]) -> Iterator[str]:
        """Yields, in order, the names that have the role ``admin`` among the members or the grants
        of a record."""
        if isinstance(roles, Entries):
            return (found.name for found in self.find(Term.ADMIN_ENTRY, roles.part.id))
        return (name for name, role in sorted(roles.items()) if role == "admin")

    def _entry(self, found: Found) -> PartEntry | None:
        stored = self.stored(found.tag)
        return stored.value if stored and isinstance(stored.value, PartEntry) else None

    def key_holders(self, fingerprint: str) -> Sequence[str]:
        """Returns the records that contain an SSH key.
        A valid key is in exactly one record (S3)."""
        return [found.name for found in self.find_all(Term.KEY, fingerprint)]

    def subject_holders(self, issuer: str, subject: str) -> Sequence[str]:
        """Returns the sorted names of the accounts with this login, and of the repositories with
        such a CI job."""
        return [found.name for found in self.find_all(Term.SUBJECT, subject_text(issuer, subject))]

    def groups_of(self, account: str) -> Sequence[str]:
        """Returns the sorted names of the groups that an account is a member of."""
        groups: set[str] = set()
        for name in self.names_of(account):
            groups.update(found.name for found in self.find_all(Term.MEMBER, name))
        return sorted(groups)

    def owners_naming(self, holders: Iterable[str]) -> Sequence[str]:
        """Returns the sorted names of the owners that have one of these accounts or groups among
        their grants or creators."""
        names = (name for holder in holders for name in self.names_of(holder))
        found = (each for name in names for each in self.find_all(Term.OWNER_GRANTEE, name))
        return sorted({each.name for each in found})

    def present_owner(self, name: str) -> str:
        """Maps the former name of an account or a group to its present one.
        Any other name is returned unchanged."""
        record = self.record(name)
        return record.renamed_to if isinstance(record, Removed) and record.renamed_to else name

    def names_of(self, owner: str) -> Sequence[str]:
        """Returns an owner's present name, followed by its former names."""
        former = self.find_all(Term.RENAMED, owner) if owner else ()
        return (owner, *(found.name for found in former))

    def all_names(self, name: str) -> Sequence[str]:
        """Like ``names_of``, but also takes a former name."""
        return self.names_of(self.present_owner(name))

    def spellings(self, repository: str) -> list[str]:
        """Returns a repository's lower-case name under each name of its owner, beginning with the
        present one."""
        owner, _, name = repository.partition("/")
        return [f"{each}/{name}" for each in self.all_names(owner)]

    def detour(self, repository: str) -> str:
        """An owner's former name also leads to the repositories that never had it. For such a name,
        returns the one that the list knows. Otherwise returns an empty string."""
        owner = repository.partition("/")[0]
        if self.present_owner(owner) == owner:
            return ""
        lists = self.lists
        for name in (repository, *self.spellings(repository)):
            listing = lists.get(lists.id_of(name))
            if listing and listing.state == "live":
                return "" if name == repository else name
        return ""

    @property
    def known_roles(self) -> LruCache[tuple[str, str], Any]:
        """The cache of ``rules.py``. Its entries must depend on neither ``lists`` nor ``level``."""
        return self._caches.roles

    def role_among(self, roles: Mapping[str, str], owner: str) -> str | None:
        """Returns the highest role that members or grants have under any name of this owner."""
        if not roles:
            return None
        held = filter(None, map(roles.get, self.names_of(owner)))
        return max(held, key=ROLES.index, default=None)

    @property
    def records(self) -> Mapping[str, Record]:
        """The records by name: ``ada``, ``acme``, ``acme/web``.
        Iterating reads them all, so a request uses ``find``."""
        return _View(self.record, lambda: (found.name for found in self.find(Term.RECORD)))

    @property
    def hooks(self) -> Mapping[str, Hook]:
        """The subset of ``records`` that are webhooks."""
        return _View(self.hook, lambda: (found.name for found in self.find_all(Term.KIND, "hook")))

    @property
    def unreadable(self) -> Mapping[RefName, str]:
        """Maps each unreadable tag (damaged, or from a newer version) to the reason.
        Such tags grant no rights."""
        return _View(self._problem, self._unreadable_tags)

    def _unreadable_tags(self) -> Iterator[RefName]:
        """Every refusal asks whether there are any, so the usual answer is cached."""
        absent = self._caches.absent
        key = (Term.UNREADABLE, "")
        tag = None
        if not absent.get(key):
            for _, tag, _ in self.find(Term.UNREADABLE):
                yield tag
            if tag is None:
                absent.put(key, True)

    def _problem(self, tag: RefName) -> str | None:
        stored = self.stored(tag)
        return stored.problem if stored is not None and stored.value is None else None


class _View[Key, Item](Mapping[Key, Item]):
    """A mapping whose items are read on demand."""

    __slots__ = ("_keys", "_lookup")

    def __init__(
        self, lookup: Callable[[Key], Item | None], keys: Callable[[], Iterator[Key]]
    ) -> None:
        self._lookup = lookup
        self._keys = keys

    def get(self, key: Key, default: Any = None) -> Any:
        item = self._lookup(key)
        return default if item is None else item

    def __getitem__(self, key: Key) -> Item:
        item = self._lookup(key)
        if item is None:
            raise KeyError(key)
        return item

    def __contains__(self, key: Any) -> bool:
        return self._lookup(key) is not None

    def __iter__(self) -> Iterator[Key]:
        return self._keys()

    def __bool__(self) -> bool:
        return next(self._keys(), None) is not None

    def __len__(self) -> int:
        return sum(1 for _ in self._keys())


def term_changes(
    before: Mapping[RefName, bytes | None], after: Mapping[RefName, bytes | None]
) -> Changes:
    """Returns the terms to add and to remove when the blobs of these tags change."""
    old = _terms_of(before)
    new = _terms_of(after)
    return dict.fromkeys(old - new, False) | dict.fromkeys(new - old, True)


def _terms_of(blobs: Mapping[RefName, bytes | None]) -> set[str]:
    terms: set[str] = set()
    for tag, blob in blobs.items():
        if blob is not None:
            terms.update(_decode(tag, blob).terms)
    return terms


def _decode(tag: RefName, blob: bytes) -> Stored:
    stored = _decoded.get(tag)
    return stored if stored is not None and stored.blob == blob else Stored(tag, blob)


class StoredBlobs:
    """Implements ``Blobs`` for one version of the records on disk. Any thread may read it. A lookup
    may raise ``ListUnreadable``."""

    def __init__(
        self, refs: RefTable, blob_of: Callable[[Oid], bytes], edits: Mapping[RefName, bytes | None]
    ) -> None:
        self._refs = refs
        self._blob_of = blob_of
        self._edits = edits

    def changed(self, changes: Mapping[RefName, bytes | None]) -> Self:
        """Returns a copy with these edits, which stay in memory. ``None`` deletes a tag."""
        return type(self)(self._refs, self._blob_of, {**self._edits, **changes})

    def get(self, key: RefName, default: Any = None) -> Any:
        if key in self._edits:
            blob = self._edits[key]
            return default if blob is None else blob
        ref = self._refs.get(key) if stays_on_disk(key) and is_access_tag(key) else None
        return default if ref is None else self._blob_of(ref.oid)

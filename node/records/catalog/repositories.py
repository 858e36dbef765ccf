"""The list of repositories and the cluster's own records, as stored in ``gitquorum/access``.

A repository's id never changes. It is the original name in lower case, plus a random suffix if that
id is already taken. Ids and names use the same tags, so one compare-and-set decides who gets a
name. A repository that was never renamed has a single entry. Such entries share a blob if their
repositories had the same first voters.

This module treats cluster records, such as the list of nodes, as opaque blobs.
"""

from collections.abc import ItemsView, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Literal, Protocol, Self

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import Policy
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.model.table import Table
from node.records.access.entries import PART_PREFIX
from node.records.access.records import ACCESS_REPOSITORY, KEYS_TAG, RepositoryRecord

ENTRY_PREFIX = "refs/tags/list/"
CLUSTER_PREFIX = "refs/tags/cluster/"
LIST_PREFIXES = (ENTRY_PREFIX, CLUSTER_PREFIX)

# The tags of names and rights sort between these bounds. In ASCII, "0" follows "/".
ON_DISK_AFTER = "refs/tags/cluster0"
ON_DISK_BEFORE = "refs/tags0"

ENABLED = "lists/enabled"
"""A cluster record with the founding members' ids.
Once it exists, each repository is listed before it is created (N1)."""
COMPLETE = "lists/complete"
"""A cluster record that marks the list as complete.
From then on, an id without an entry does not name a repository."""
TRASH_DAYS = "trash-days"

ENABLED_TAG = RefName(CLUSTER_PREFIX + ENABLED)
COMPLETE_TAG = RefName(CLUSTER_PREFIX + COMPLETE)

State = Literal["live", "trash", "outpost", "erasing", "erased", "abandoned", "recovering"]
"""A repository's state.
Recovery sets "abandoned" and "recovering". Abandoned repositories are never moved or restored."""
Action = Literal["renamed", "trashed", "undeleted", "erased"]


class _Strict(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    pass


class Transition(_Strict, frozen=True):
    """A change of a repository's name or state."""

    action: Action
    previous: str
    """The name before the transition."""
    by: str
    at_ms: int
    version: int
    """The list version on which this transition is based. If the repository has a ``Label`` with a
    higher version, the transition is already recorded there."""
    key: str | None = None
    """The client's ``Idempotency-Key``."""


class Event(msgspec.Struct, frozen=True):
    """Describes a change of name or state for webhooks and history.
    It is stored as the text of a ``Label``."""

    action: Action
    name: str
    previous: str

    @property
    def text(self) -> str:
        return msgspec.json.encode(self).decode()

    def __str__(self) -> str:
        if self.action == "renamed":
            return f"renamed from {self.previous} to {self.name}"
        return {
            "trashed": "moved to the trash",
            "undeleted": f"undeleted as {self.name}",
            "erased": "erasure started",
        }[self.action]

    @staticmethod
    def of(text: str) -> Event:
        return msgspec.json.decode(text, type=Event)


Writes = Literal["cut-off", "always"]


class Outpost(_Strict, frozen=True):
    """An unnamed repository that accepts one region's pushes on behalf of another repository, which
    is called its home."""

    region: str
    id: RepoId
    writes: Writes = "cut-off"
    policy: Policy = "keep-both"
    state: Literal["starting", "active", "removing"] = "starting"
    """Clients use only active outposts.
    An outpost becomes active once it has copied the home repository's refs (H11)."""


class Listing(_Strict, frozen=True):
    """The listing of one repository. A listing is never removed from the list (N1)."""

    nodes: tuple[NodeId, ...]
    """The repository's first voters."""
    name: str = ""
    """The repository's name in its original case. It is not stored if it equals the id."""
    state: State = "live"
    placed_by: str = ""
    """The id that is used to place the repository on nodes.
    Set only if it differs from the repository's own id."""
    home: str = ""
    """The region whose nodes vote on the repository.
    Set only if it differs from the cluster's home region."""
    follows: str = ""
    """If this repository reuses a name, the id of the repository that had the name before."""
    last: Transition | None = None
    pending: bool = False
    """True until a ``Label`` is known to record the last transition.
    The previous name stays reserved until then (N5)."""
    settings: RepositoryRecord | None = None
    """The repository's settings. They are stored here only while the repository is in the trash."""
    until_ms: int = 0
    """For a repository in the trash, the time at which it will be erased."""
    outposts: tuple[Outpost, ...] = ()
    outpost_of: str = ""
    """If the repository is or was an outpost, the id of its home repository."""

    def outpost_in(self, region: str) -> Outpost | None:
        return next((each for each in self.outposts if each.region == region), None)

    @property
    def voters(self) -> VoterSet:
        return VoterSet(self.nodes)

    @property
    def key(self) -> RepoId:
        """The repository's name in lower case."""
        return RepoId(self.name.lower())


class Entry(_Strict, frozen=True):
    """The list entry for one ``owner/name`` key.
    The key can serve as a repository's id, as a name, or as both."""

    listing: Listing | None = None
    leads_to: str = ""
    """The id that this name resolves to, if it differs from the name."""
    revision: int = 0
    """Increases with each write, so that a compare-and-set never mistakes a later value for an
    earlier one."""


@dataclass(frozen=True, slots=True)
class Resolved(RepositoryName):
    """The result of a name lookup.
    It contains the repository's current name, and its ``key`` is the repository's id."""

    id: RepoId
    asked: RepositoryName
    """The name used in the request.
    Error messages mention only this name, because the current name may be private."""
    unconfirmed: bool = False
    """True if no majority was reachable to confirm the lookup.
    The name may then belong to another repository by now."""
    has_outposts: bool = False
    outpost: Outpost | None = None
    """The outpost that serves this request, if any. If it is set, ``id`` is the outpost's id."""
    via: str = ""
    """The same name under another name of its owner, if that has led to the repository."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "key", self.id)


class Entries(Protocol):
    """An immutable mapping from keys to entries: either a ``Table`` in memory, or
    ``StoredEntries``."""

    def get(self, key: str, default: Any = None) -> Any: ...

    def changed(self, changes: Mapping[str, Entry | None]) -> Self: ...

    def items(self) -> ItemsView[str, Entry]: ...

    def __getitem__(self, key: str) -> Entry: ...

    def __contains__(self, key: Any) -> bool: ...


@dataclass(frozen=True, slots=True)
class Lists:
    """The repository entries and the cluster records at one version."""

    entries: Entries = field(default_factory=Table[str, Entry])
    cluster: Mapping[str, bytes] = field(default_factory=dict)
    enabled: bool = False
    complete: bool = False

    def updated(self, blobs: Mapping[RefName, bytes | None]) -> Lists:
        """Returns a copy with these tags updated; ``None`` deletes a tag.
        Raises ``ValueError`` for an unreadable entry."""
        decode = cache(decode_entry)
        entries: dict[str, Entry | None] = {}
        records: dict[str, bytes | None] = {**self.cluster}
        for tag, blob in blobs.items():
            key = key_of(tag)
            if key:
                try:
                    entries[key] = None if blob is None else decode(blob)
                except msgspec.DecodeError as error:
                    raise ValueError(f"{tag}: {error}") from error
            else:
                records[tag.removeprefix(CLUSTER_PREFIX)] = blob
        cluster = {key: blob for key, blob in records.items() if blob is not None}
        return Lists(
            self.entries.changed(entries), cluster, ENABLED in cluster, COMPLETE in cluster
        )

    @property
    def founders(self) -> VoterSet:
        """The cluster's founding members.
        They are known once the record ``ENABLED`` exists."""
        return VoterSet.of(msgspec.json.decode(self.cluster[ENABLED]))

    @property
    def trash_days(self) -> int:
        return int(self.cluster.get(TRASH_DAYS, 0))

    def get(self, repository: str) -> Listing | None:
        """Returns the listing with this id."""
        listing: Listing | None = self.entries.get(repository, NO_ENTRY).listing
        return listing if listing is None or listing.name else replace(listing, name=repository)

    def id_of(self, name: str) -> RepoId:
        """Returns the repository id for a current or former name.
        An unknown name is returned in lower case."""
        key = name.lower()
        return RepoId(self.entries.get(key, NO_ENTRY).leads_to or key)

    def name_of(self, repository: str, default: str = "") -> str:
        """Returns the current name of the repository with this id, or its last one."""
        listing = self.entries.get(repository, NO_ENTRY).listing
        return (listing.name or repository) if listing else (default or repository)

    def shown(self, register: Register) -> str:
        """Returns the repository's display name.
        By contrast, ``Register.name`` is the name of its folder."""
        return self.name_of(self.home_id(register.repository), register.name)

    def home_id(self, repository: str) -> RepoId:
        """Returns the id of an outpost's home. Any other id is returned unchanged."""
        listing = self.entries.get(repository, NO_ENTRY).listing
        return RepoId((listing and listing.outpost_of) or repository)

    def outpost(self, repository: str) -> Outpost | None:
        """Returns the settings of the outpost with this id, or ``None`` once it is removed."""
        home = self.get(self.home_id(repository))
        outposts = home.outposts if home else ()
        return next((each for each in outposts if each.id == repository), None)

    def named(self, register: Register) -> RepositoryName:
        """Returns what ``resolve`` would return for the repository's current name."""
        name = RepositoryName.parse(self.shown(register))
        return Resolved(name.owner, name.name, register.repository, name)

    def holder(self, name: str) -> RepoId | None:
        """Returns the live repository that currently has this name."""
        repository = self.id_of(name)
        listing = self.get(repository)
        if listing and listing.state == "live" and listing.key == name.lower():
            return repository
        return None

    def is_live(self, repository: str) -> bool:
        """Whether clients may use this id. Until the list is complete, an id without an entry
        counts as live, so that no background job takes its repository for a deleted one."""
        listing: Listing | None = self.entries.get(repository, NO_ENTRY).listing
        if listing:
            return listing.state == "live"
        return not self.complete or repository == ACCESS_REPOSITORY.key

    def subject(self, repository: str) -> RepoId:
        """Returns the name used to look up a repository's rights (N4). A deleted repository's name
        may be reused, so only the owner prefix is returned for a deleted repository."""
        listing = self.entries.get(repository, NO_ENTRY).listing
        if listing and listing.outpost_of:
            return self.subject(listing.outpost_of)
        name = RepoId((listing and listing.name.lower()) or repository)
        if listing is None or listing.state == "live":
            return name
        return RepoId(f"{name.partition('/')[0]}/")

    def resolve(self, name: RepositoryName, via: str = "") -> RepositoryName:
        """Resolves a name at this version only.
        Requests use ``Access.resolve``, which fetches a newer version if needed."""
        asked = requested_name(name)
        via = via or (name.via if isinstance(name, Resolved) else "")
        repository = self.id_of(via or asked.key)
        listing = self.get(repository)
        present = asked
        if listing and listing.state == "live":
            present = RepositoryName.parse(listing.name)
        has_outposts = bool(listing and listing.outposts)
        return Resolved(
            present.owner, present.name, repository, asked, has_outposts=has_outposts, via=via
        )

    def id_now(self, name: RepositoryName) -> RepoId:
        """Returns the id that a request's name leads to at this version.
        It may have been resolved at an earlier one."""
        via = name.via if isinstance(name, Resolved) else ""
        return self.id_of(via or requested_name(name).key)


NO_ENTRY = Entry()
decode_entry = msgspec.json.Decoder(Entry).decode


def stays_on_disk(tag: str) -> bool:
    """Whether a node reads this tag of ``gitquorum/access`` from its journal on demand (N7)."""
    return ON_DISK_AFTER < tag < ON_DISK_BEFORE


def has_other_end(name: RepositoryName) -> bool:
    """Whether an outpost or its home serves the same name, with other voters and another
    history."""
    return isinstance(name, Resolved) and (name.has_outposts or name.outpost is not None)


def requested_name(name: RepositoryName) -> RepositoryName:
    """Returns the name used in the client's request, before it was resolved."""
    return name.asked if isinstance(name, Resolved) else name


def folder_of(name: RepositoryName) -> str:
    """Returns a new repository's folder name.
    This is the id, but in the name's letter case if the id and the name match."""
    return str(name) if str(name).lower() == name.key else name.key


def is_right(tag: str) -> bool:
    """Whether a tag in ``gitquorum/access`` stores an access record: an account, a group, a hook or
    repository settings."""
    return tag != KEYS_TAG and not tag.startswith((*LIST_PREFIXES, PART_PREFIX))


def is_access_tag(tag: str) -> bool:
    """Whether a tag is among the blobs of an ``AccessState``: an access record, or an entry of one
    of its parts."""
    return is_right(tag) or tag.startswith(PART_PREFIX)


def entry_tag(key: str) -> RefName:
    """Returns the tag of an entry.
    Dots are escaped, because git forbids them at the start of a component or end of a ref."""
    escaped = key.replace("/.", "/%2E")
    return RefName(ENTRY_PREFIX + (escaped[:-1] + "%2E" if escaped.endswith(".") else escaped))


def key_of(tag: str) -> RepoId | None:
    """Extracts the repository's id or name from a tag.
    Returns ``None`` if the tag does not start with ``ENTRY_PREFIX``."""
    if not tag.startswith(ENTRY_PREFIX):
        return None
    return RepoId(tag.removeprefix(ENTRY_PREFIX).replace("%2E", "."))


def trash_record(days: int) -> bytes | None:
    """Returns the record ``TRASH_DAYS``. A cluster that has turned its trash off has none, because
    a stored 0 may be the default of an earlier release (``migrations/trash.py``)."""
    return b"%d" % days if days else None


def cluster_tag(key: str) -> RefName:
    return RefName(CLUSTER_PREFIX + key)

"""What users were told is stored.
The model changes only after an acknowledgment, and knows nothing of the storage formats."""

from dataclasses import dataclass, field
from typing import Any

from tests.stateful.commits import Commit, Tag

DAY_S = 86_400
MULTIPLE = 2
REQUEST_BYTES = 4 * 1024
"""A write adds a pack, and the smallest index of a pack has 1 KiB."""


@dataclass
class Statuses:
    """The statuses of one commit."""

    latest: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Maps each context to its state and description."""
    posted_at: float = 0.0
    size_bytes: int = 0
    removable: set[str] = field(default_factory=set)
    """The contexts that the cluster has been allowed to expire or evict."""
    were_removed: bool = False


@dataclass
class Release:
    fields: dict[str, Any]
    assets: dict[str, tuple[int, bytes]] = field(default_factory=dict)
    """Maps each name to the asset's ID and content."""
    origins: dict[int, dict[str, Any]] = field(default_factory=dict)
    """Maps the ID of each imported asset to the fields that its import has set."""


@dataclass
class Pull:
    title: str
    head: str
    base: str
    state: str = "open"
    comments: dict[int, str] = field(default_factory=dict)
    proposed: str | None = None
    """The ID of a proposal's head."""
    released: str | None = None
    is_imported: bool = False
    tip: Commit | None = field(default=None, compare=False)
    """The last head, which must stay whatever happens to the branch."""
    bases: set[Commit] = field(default_factory=set, compare=False)
    """The tips that the base has had at writes of the record. Those may stay too."""


@dataclass
class Repository:
    number: int
    """Identifies the repository across renames. A restored copy gets a new number."""
    writes: set[int]
    """The serial numbers of the acknowledged writes, including the creation.
    A copy continues another if it has all of them."""
    head: str = "refs/heads/main"
    refs: dict[str, Commit | Tag] = field(default_factory=dict)
    unreferenced: dict[Commit, float] = field(default_factory=dict)
    """When a ref last stopped pointing to each commit."""
    orphans: set[bytes] = field(default_factory=set)
    """The content of the large files that were uploaded without a pointer."""
    statuses: dict[Commit, Statuses] = field(default_factory=dict)
    releases: dict[int, Release] = field(default_factory=dict)
    pulls: dict[int, Pull] = field(default_factory=dict)
    latest_release: int | None = None
    """The release that was explicitly made the latest, until another write can change that."""
    settings: dict[str, Any] = field(default_factory=dict)
    set_at: dict[str, float] = field(default_factory=dict)
    """When each setting was last written or removed."""
    parent: int = 0
    """The ``number`` of the repository that this one is a fork of."""
    former_bytes: int = 0
    """The bound on the former history that restores have added."""
    allowed_bytes: int = 0
    """The bound on the repository's storage (see ``rules/space.py``)."""

    def allow(self, size_bytes=0, requests=1):
        self.allowed_bytes += MULTIPLE * size_bytes + REQUEST_BYTES * requests

    @property
    def tips(self):
        return {target.commit for target in self.refs.values()}

    def holds(self, other):
        """Whether this repository continues ``other``, or has come to the same content in another
        way."""
        return other.writes <= self.writes or self._content == other._content

    @property
    def _content(self):
        statuses = {commit: each.latest for commit, each in self.statuses.items()}
        return self.head, self.refs, self.releases, self.orphans, statuses, self.pulls

    @property
    def commits(self):
        """The reachable commits, oldest first."""
        return sorted(
            {commit for tip in self.tips for commit in tip.history},
            key=lambda commit: commit.number,
        )


@dataclass
class Trashed:
    name: str
    repository: Repository
    kept_s: int
    deleted_at: float
    counted_from: float | None = None
    """When all nodes first ran with right clocks after the deletion.
    The retention period starts then at the latest."""
    hooks: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The webhooks and push mirrors that resume if the repository is undeleted."""


@dataclass
class Schedule:
    """A daily backup to a folder of the first node."""

    folder: str
    keep: int
    completed_by: float | None = None
    """No backup has been completed later than this."""


@dataclass
class Model:
    """The content of a cluster."""

    live: dict[str, Repository] = field(default_factory=dict)
    trash: dict[str, Trashed] = field(default_factory=dict)
    """The deleted repositories by ID."""
    trash_days: int = 7
    hooks: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The webhooks and push mirrors by name."""
    replaced: set[tuple[str, str]] = field(default_factory=set)
    """Each ref with the values that pushes have replaced. A push mirror may replace them too."""
    logins: set[str] = field(default_factory=set)
    """The subjects that are linked to the admin's account."""
    unfinished: dict[str, Repository] = field(default_factory=dict)
    """The repositories that an interrupted restore has created, with the content that they must end
    up with."""
    schedule: Schedule | None = None

    @property
    def writes(self):
        return {write for repository in self.live.values() for write in repository.writes}


@dataclass
class Backups:
    """What the operator keeps outside of the cluster."""

    folder: int = 1
    """The number of the folder that backups are written to."""
    store: str = "folder"
    """One of ``STORES`` in ``rules/backups.py``."""
    saved: dict[int, Model] = field(default_factory=dict)
    """The backups in that folder, by number."""
    lost: set[int] = field(default_factory=set)
    """The writes that the cluster has lost by an accident, and that no restore has brought back."""
    cluster_replaced: bool = False
    """Whether the cluster was rolled back or founded again since the folder's first backup."""
    left_out: list[str] = field(default_factory=list)
    """What a restore has listed as left out, if it ended before it could be interrupted.
    Its rerun need not list that again."""
    restore_interrupted: bool = False
    cold_copy: Model | None = None

    @property
    def writes(self):
        return {write for model in self.saved.values() for write in model.writes}

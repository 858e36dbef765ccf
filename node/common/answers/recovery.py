"""The answers to an operator who recovers, checks or repairs data.
Only ``Recovered`` is part of the public API."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import example


class Isolated(TypedDict):
    """How much longer the node stays isolated."""

    isolated_for_s: float


@example(
    {
        "state": "planned",
        "old_id": "alice/project",
        "new_id": "alice/project-5f1c09ab77e2",
        "version": 42,
        "refs": 3,
        "lost_voters": ["node-1", "node-2"],
        "refs_in_doubt": [],
        "missing_files": 0,
        "old_state": "live",
        "reference": "alice/project",
        "kept_in": "alice/project",
        "old_copies": ["node-3"],
        "unusable_copies": [],
    }
)
class Recovered(TypedDict):
    """The data that a recovery keeps, and the data that is lost."""

    state: Literal["planned", "copying", "done"]
    old_id: str
    new_id: Annotated[str | None, "Null if no repository continues under a new ID."]
    version: Annotated[int, "The version of this node's copy. Later changes are lost."]
    refs: int
    lost_voters: list[str]
    refs_in_doubt: Annotated[
        list[str], "Up to 20 refs of a push that is left out, but may have been acknowledged."
    ]
    missing_files: Annotated[int, "Large files that this node lacks."]
    old_state: Annotated[
        Literal["live", "trash", "outpost", "erasing", "erased", "abandoned", "recovering"],
        "The state of the old ID before this request. If abandoned, nothing was left to do.",
    ]
    reference: Annotated[str, "The name that messages use for the repository."]
    kept_in: Annotated[
        str, "The name of the repository that has the kept refs. Empty if nothing is kept."
    ]
    old_copies: Annotated[
        list[str], "The reachable nodes that keep the files of the old ID on disk."
    ]
    unusable_copies: Annotated[list[str], "The nodes with a newer copy that is set aside."]


class RejoinPlan(TypedDict):
    """What a rejoin does, and whether it has begun."""

    plan: str
    begun: bool


class Damage(TypedDict):
    """What is wrong with a node's copy of a repository, and what a repair would do."""

    repo_id: str
    found: list[str]
    would: str


class Repaired(TypedDict):
    """The damage found in one repository, and the result of its repair."""

    repository: Annotated[str, "Empty if the damage is in the journal's file."]
    found: list[str]
    actions: list[str]
    problem: Annotated[
        str, "Why the damage could not be repaired. Empty after a successful repair."
    ]
    found_at_ms: int
    ended_at_ms: int


class ScrubBegun(TypedDict):
    """The number of the pass that will make the requested check."""

    run: int


class ScrubProgress(TypedDict):
    """A node's ``ScrubState``, which explains the fields."""

    run: int
    running: bool
    repository: str
    repositories: int
    bytes_read: int
    skipped: int
    begun_at_ms: int
    ended_at_ms: int
    found: int
    repaired: int
    reports: list[Repaired]
    interrupted: int
    interruption: str


class UnneededFile(TypedDict):
    """A large file in the bucket that no repository refers to."""

    sha256: str
    size_bytes: int
    upload: str


class UnneededFiles(TypedDict):
    files: list[UnneededFile]


class ShownOrigin(TypedDict):
    """The backup from which a cluster was restored."""

    cluster_id: Annotated[str, "The cluster that was backed up, if it is known."]
    backup: Annotated[int, "The backup's number, or 0."]
    backup_at: str


class ShownRestoreRun(TypedDict):
    """The progress of the restore of one backup."""

    chosen: Annotated[bool, "Whether the operator has named the backup."]
    follows_another: Annotated[bool, "Whether rights from another backup may still be there."]
    finished: bool


class RestorationState(ShownOrigin):
    """Whether the cluster was restored from another cluster's backup, and has taken over."""

    awaits_takeover: bool
    with_settings: Annotated[bool, "Whether setup --restore has also restored the nodes' settings."]
    taken_over_at: str | None
    earlier: NotRequired[
        Annotated[list[ShownOrigin], "The origins of the saved cluster, the nearest first."]
    ]
    run: NotRequired[ShownRestoreRun]
    credentials_revoked: NotRequired[
        Annotated[bool, "Whether everybody's credentials were revoked after the restore began."]
    ]

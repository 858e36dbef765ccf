"""Repositories, their refs and their replicas."""

from base64 import urlsafe_b64encode
from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import DIGEST, EXAMPLES, SHA1, Default, example
from node.common.answers.previews import LargeFileSet
from node.common.answers.search import SkippedFiles
from node.protocol.model.object_format import ObjectFormat


@example({"repo_id": "alice/project", "head": "refs/heads/main", "version": 42, "digest": DIGEST})
class Listed(TypedDict):
    """A repository in a list. Only its name is known while none of its voters answers."""

    repo_id: str
    head: str | None
    version: int | None
    digest: str | None


@example({"repositories": [EXAMPLES["Listed"]], "next": None})
class RepositoryPage(TypedDict):
    """The existing repositories that this node knows of, sorted by name."""

    repositories: list[Listed]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


class IncompletePage(TypedDict):
    """The names of half restored and half imported repositories."""

    repositories: list[str]
    next: str | None


_LIMITS = {"level": 10, "pack_bytes_max": 2 * 1024**3, "lfs_file_bytes_max": 4 * 1024**3}


@example(_LIMITS)
class PushLimits(TypedDict, total=False):
    """This node's limits on a push."""

    level: Annotated[int, "The cluster's level."]
    pack_bytes_max: int
    lfs_file_bytes_max: int


@example(
    {
        "repo_id": "alice/project",
        "exists": True,
        "head": "refs/heads/main",
        "version": 42,
        "digest": DIGEST,
        "path": "/var/lib/gitquorum/alice/project.git",
        "size": 123456,
        "large_files": 1,
        "large_files_size": 48000000,
        "about": "The shop",
        "unfinished": "",
        "object_format": "sha1",
        "object_format_fixed": True,
        "limits": _LIMITS,
    }
)
class Repository(TypedDict):
    """One repository."""

    repo_id: str
    exists: Annotated[Literal[True], Default(True)]
    head: str
    version: Annotated[int, "Number of committed changes."]
    digest: Annotated[
        str, "The chained hash of all changes. Replicas with equal digests are identical."
    ]
    path: Annotated[
        str, "The bare repository on this node's disk. Empty except for cluster admins."
    ]
    size: Annotated[int, "Bytes on this node's disk, without large files."]
    large_files: Annotated[int, "The number of Git LFS files."]
    large_files_size: Annotated[int, "The total size of the Git LFS files, in bytes."]
    proposed_files: NotRequired[
        Annotated[
            LargeFileSet,
            Default({"count": 0, "size": 0, "files": []}),
            "On request, the Git LFS files of unmerged proposals. A guest gets no SHA-256.",
        ]
    ]
    about: Annotated[str, "Its description, or empty."]
    unfinished: Annotated[
        str, "The restore or import command that has not finished writing it, or empty."
    ]
    object_format: Annotated[str, ObjectFormat, "The hash function that names its objects."]
    object_format_fixed: Annotated[
        bool, "False if the first push is still to decide the object format."
    ]
    limits: PushLimits
    withheld: NotRequired[
        Annotated[
            dict[str, str],
            Default({}),
            "The refs that fetches leave out because they would hide a protected branch, each "
            "with its object ID. Absent if there are none.",
        ]
    ]


@example({"name": "refs/tags/v1", "oid": SHA1, "peeled": SHA1})
class RefState(TypedDict):
    """Where a ref points."""

    name: str
    oid: str
    peeled: Annotated[str | None, "What an annotated tag finally points at."]


@example(
    {
        "repo_id": "alice/project",
        "version": 42,
        "head": "refs/heads/main",
        "refs": [{"name": "refs/heads/main", "oid": SHA1, "peeled": None}],
        "next": None,
    }
)
class RefPage(TypedDict):
    """Refs in the order of their names."""

    repo_id: str
    version: int
    head: str
    refs: list[RefState]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


@example({"node_id": "node-2", "state": "current", "version": 42, "digest": DIGEST, "applied": 42})
class ReplicaState(TypedDict):
    """One node's copy."""

    node_id: str
    state: Annotated[str, "current, lagging, divergent, in doubt or offline"]
    version: int | None
    digest: str | None
    applied: Annotated[int | None, "The latest version known to be applied on that node."]


@example(
    {
        "repo_id": "alice/project",
        "version": 42,
        "digest": DIGEST,
        "replicas": [
            {
                "node_id": "node-1",
                "state": "current",
                "version": 42,
                "digest": DIGEST,
                "applied": 42,
            }
        ],
    }
)
class Replicas(TypedDict):
    """The state of a repository on every node."""

    repo_id: str
    version: int
    digest: str
    replicas: list[ReplicaState]


@example(
    {
        "repo_id": "alice/project",
        "marked": 43,
        "running": False,
        "packs": 1,
        "size": 123456,
        "done_bytes": 0,
        "large_files": 3,
        "sweep_days": 14,
        "can_start": True,
        "large_files_deleted": 1,
    }
)
class SweepState(TypedDict):
    """The last sweep of a repository."""

    repo_id: str
    marked: Annotated[int, "The version at which it began; 0 if there was none."]
    running: Annotated[
        bool, "True until the sweep's pack is committed. Each node then deletes its old files."
    ]
    packs: int
    size: Annotated[int, "Bytes of the packs that the repository has now, with their indexes."]
    done_bytes: Annotated[
        int, "While a sweep runs: bytes of the pieces and pushes that were stored since it began."
    ]
    large_files: Annotated[int, "How many large files the repository has now."]
    sweep_days: Annotated[float, "For how many days unreachable objects are kept."]
    can_start: Annotated[bool, "False if this node expects to refuse a sweep by this caller."]
    removed_commits: NotRequired[
        Annotated[
            list[str],
            Default([]),
            "The commits that sweeps have removed by ID, and that imports leave out. "
            "Absent if there are none, or if the caller may not write.",
        ]
    ]
    large_files_deleted: NotRequired[
        Annotated[
            int,
            (
                "How many large files the sweep has deleted. "
                "Absent if this node lacks that part of the history."
            ),
        ]
    ]


@example(
    {
        "repo_id": "alice/project",
        "complete": True,
        "count": 2,
        "accepted": 0,
        "files": [DIGEST],
        "next": urlsafe_b64encode(DIGEST.encode()).decode().rstrip("="),
        "undeliverable": 0,
        "lost_files": [DIGEST[:16]],
        "obstacle": "",
    }
)
class MissingFilePage(TypedDict):
    """Large files that are referenced in a repository but were never uploaded, or are lost."""

    repo_id: str
    complete: Annotated[bool, "False while the node is still searching the repository. Ask again."]
    count: Annotated[int, "The number of missing files whose loss no admin has accepted."]
    undeliverable: Annotated[
        int, "How many of the files in count were uploaded, but are now absent or damaged."
    ]
    accepted: Annotated[int, "The number of missing files whose loss an admin has accepted."]
    files: Annotated[list[str], "The SHA-256 of the files in count, sorted."]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]
    lost_files: Annotated[
        list[str], "To accept the loss, set the repository's lost_files to this with PATCH /access."
    ]
    obstacle: Annotated[str, "Why this cluster cannot record an accepted loss, or empty."]


@example(
    {
        "repo_id": "alice/project",
        "id": "alice/project",
        "voters": ["node-1", "node-2", "node-3"],
        "target": ["node-1", "node-3", "node-4"],
        "read_replicas": [],
        "unreachable": [],
        "handovers": 0,
        "version": 42,
    }
)
class Voters(TypedDict):
    """Where a repository is stored."""

    repo_id: Annotated[str, "Its present name."]
    id: Annotated[str, "Its permanent ID, as in logs and certificates."]
    voters: list[str]
    target: Annotated[
        list[str], "The voters that placement wants. They differ while the repository is moving."
    ]
    read_replicas: Annotated[
        list[str], "The nodes of other regions that should keep a copy without a vote."
    ]
    unreachable: Annotated[list[str], "The voters that this node suspects to be down."]
    handovers: Annotated[int, "How often its voters have changed."]
    version: int


_MATCH = {"path": "src/pkt.py", "line": 12, "text": "def pkt(payload):"}


@example(_MATCH)
class SearchMatch(TypedDict):
    """A matching line."""

    path: str
    line: Annotated[int, "Counted from 1."]
    text: Annotated[str, "The line, or its first 500 characters."]


@example(
    {
        "commit": "9f3c" * 10,
        "matches": [_MATCH],
        "complete": True,
        "skipped": EXAMPLES["SkippedFiles"],
    }
)
class SearchResult(TypedDict):
    """Matching lines of text files, by path."""

    commit: Annotated[str, "The commit that was searched."]
    matches: list[SearchMatch]
    complete: Annotated[
        bool, "False if the search has ended early, or has left out a text above 32 MiB."
    ]
    skipped: NotRequired[SkippedFiles]

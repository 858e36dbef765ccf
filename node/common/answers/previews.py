"""What a sweep or a deletion would remove."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.common import DIGEST, example

FILES_LISTED_MAX = 10_000

_FILES = {"count": 1, "size": 900_000, "files": [DIGEST]}


@example(_FILES)
class LargeFileSet(TypedDict):
    """Some of a repository's large files."""

    count: int
    size: Annotated[int, "Their total size in bytes."]
    files: Annotated[list[str], "The SHA-256 of the first 10,000, sorted."]


@example(
    {
        "repo_id": "alice/project",
        "keeps_from": 4,
        "objects_size": 2048,
        "large_files": _FILES,
        "orphans": _FILES,
        "pull_requests": [12],
    }
)
class SweepPreview(TypedDict):
    """What a sweep would delete if it began now."""

    repo_id: str
    keeps_from: Annotated[int, "Objects that were reachable at this version or later are kept."]
    objects_size: Annotated[int, "Bytes of the Git objects that are unreachable or stored twice."]
    large_files: Annotated[
        LargeFileSet, "The files that only unreachable commits and deleted release assets point to."
    ]
    orphans: Annotated[
        LargeFileSet, "The files to which the repository has no pointer. See delete_orphans."
    ]
    pull_requests: NotRequired[
        Annotated[list[int], "The numbers of those that lose their commits. See commits."]
    ]


@example(
    {
        "repo_id": "alice/project",
        "trash_days": 7,
        "branches": 2,
        "tags": 1,
        "wiki": "",
        "deletes_wiki": False,
    }
)
class DeletionPreview(TypedDict):
    """What the deletion of a repository would do."""

    repo_id: str
    trash_days: Annotated[
        int, "How long it would stay in the trash. If it is 0, the deletion is permanent."
    ]
    branches: int
    tags: int
    wiki: Annotated[str, "The name of its wiki, or empty."]
    deletes_wiki: Annotated[bool, "Whether the wiki would go to the trash too."]

"""Lists the large files that a repository stores, including those without a pointer.

A cluster admin reads the complete list in a snapshot, as a backup does. An admin of the repository
finds the unreferenced files in the preview of a sweep, which lists a limited number. Other users
can only count the files.

An export has no unmerged proposal, so it neither saves nor misses the files of one.
"""

from contextlib import closing
from typing import NamedTuple

from node.cli.backup import Source
from node.cli.client.repositories import path_of
from node.cli.client.rest import get
from node.cli.exporting.large_files import Downloads, Wanted
from node.common.answers.previews import SweepPreview
from node.common.answers.repositories import Repository
from node.protocol.model.names import RepositoryName

PREVIEW_S = 600.0
"""The timeout is long because the node walks the whole history."""
LABEL = "(no pointer)"


class OtherFiles(NamedTuple):
    """The stored files that an export has not asked for."""

    missed: int
    """How many of them belong in the export."""
    proposed: frozenset[str] = frozenset()


def other_files(
    url: str, repository: RepositoryName, downloads: Downloads, *, local: bool = False
) -> OtherFiles:
    """Raises ``CommandError`` and ``NodeSilent``."""
    answer = get(url, f"{path_of(repository)}?proposed_files=true", PREVIEW_S, local=local)
    stored = answer.require("its large files cannot be counted", Repository)
    count = stored["large_files"] - downloads.uploaded_count
    proposed = stored.get("proposed_files")
    if proposed is None:
        return OtherFiles(max(count, 0))
    asked_count = sum(map(downloads.has_asked_for, proposed["files"]))
    missed = count - (proposed["count"] - asked_count)
    return OtherFiles(max(missed, 0), frozenset(proposed["files"]))


def stored_files(url: str, repository: RepositoryName) -> list[Wanted]:
    """Only a cluster admin may call this. Raises ``CommandError`` and ``NodeSilent``."""
    with closing(Source(url)) as source:
        register = source.named(repository.key)
    if register is None:
        return []
    return [Wanted(sha256, each.file.size_bytes, LABEL) for sha256, each in register.files.items()]


def unreferenced_files(url: str, repository: RepositoryName) -> list[Wanted]:
    """Only an admin of the repository may call this. Raises ``CommandError`` and ``NodeSilent``."""
    answer = get(url, f"{path_of(repository)}/sweep-preview?now=true", PREVIEW_S)
    preview = answer.require("its large files without a pointer cannot be listed", SweepPreview)
    hashes = preview["large_files"]["files"] + preview["orphans"]["files"]
    return [Wanted(sha256, None, LABEL) for sha256 in hashes]

"""Lists the large files that a repository stores, including those without a pointer.

A cluster admin reads the complete list in a snapshot, as a backup does. An admin of the repository
finds the unreferenced files in the preview of a sweep, which lists a limited number. Other users
can only count the files.
"""

from contextlib import closing

from node.cli.backup import Source
from node.cli.client.repositories import path_of
from node.cli.client.rest import get
from node.cli.exporting.large_files import Wanted
from node.common.answers.previews import SweepPreview
from node.protocol.model.names import RepositoryName

PREVIEW_S = 600.0
"""The timeout is long because the node walks the whole history."""
LABEL = "(no pointer)"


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

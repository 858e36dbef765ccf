"""Reads the archives of access records (K11) from a data directory, without its node."""

from itertools import chain
from pathlib import Path

from node.protocol.model.ids import Oid
from node.records.access.archive import PREFIX, Archives, Wanted, blobs_in
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.git.process import Git
from node.storage.lfs.disk import FOLDER
from node.storage.lfs.remains import copies_of


def archived_blobs(git: Git, data_dir: Path, wanted: Wanted) -> dict[Oid, bytes]:
    """Omits the blobs that this node lacks. Ask the packs first, because a running node may move a
    blob to an archive at any time. Blocking."""
    found = dict[Oid, bytes]()
    repository = data_dir / f"{ACCESS_REPOSITORY}.git"
    if wanted and repository.is_dir():
        for names, oids in Archives(_tags(git, repository)).holding(wanted).items():
            found |= blobs_in(chain(*(copies_of(data_dir / FOLDER, each) for each in names)), oids)
    return found


def _tags(git: Git, repository: Path) -> list[str]:
    output = git.output(["for-each-ref", "--format=%(refname)", PREFIX], repository)
    return output.decode(errors="replace").split()

"""The backups that earlier releases wrote can be pruned, and are whole afterwards."""

import shutil
import tarfile
from pathlib import Path

import pytest

from node.cli.backup.folder.backup_set import BackupSet, backup_file
from node.cli.command.backup.prune import prune
from node.cli.command.backup.verify import verify
from tests.support.fakes.command_cluster import Recorder

RELEASES = Path(__file__).parents[3] / "compatibility" / "releases"


@pytest.mark.parametrize(
    "release",
    [
        "bc91165",
        "0252c061",
        "9500abfe",
        "7146d9fd",
        "1097801f",
        "066be479",
        "436b9e9b",
        "304b2fc5",
        "face1754",
    ],
)
def test_pruning_keeps_every_file_that_the_backup_of_a_release_needs(release, tmp_path):
    with tarfile.open(RELEASES / release / "clean.tar.xz") as archive:
        for member in archive:
            if member.isfile() and Path(member.name).parts[0] == "backup":
                file = tmp_path / member.name
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(archive.extractfile(member).read())
    path = tmp_path / "backup"
    last = BackupSet(path).numbers()[-1]
    shutil.copy(path / backup_file(last), path / backup_file(last + 1))
    assert prune(path, 1, Recorder())["kept"] == [last + 1]
    verify(path, Recorder())

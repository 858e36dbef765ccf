"""The steps that back the cluster up, to a folder or a bucket, and restore it to a new cluster."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.fleet import contents
from bench.fleet.cluster import Cluster
from bench.fleet.costs import push_to
from bench.fleet.faults import amid_pushes
from bench.fleet.fleet import Fleet
from bench.fleet.ledger import Ledger
from tests.support.cluster import seaweedfs

CHANGED = 10
BUCKET = "backups"


def backup(fleet: Fleet) -> None:
    folder = _emptied(fleet.folder / "backup")
    with fleet.measuring("first backup") as figures:
        fleet.cluster.command("backup", folder / "files")
        figures["count"] = len(fleet.ledger.read())
    for _ in range(fleet.effort.rounds):
        push_to(fleet, range(min(CHANGED, fleet.size)))
        fleet.cluster.rest()
        fleet.ledger.copy_to(_promised(folder))
        with fleet.measuring("later backup"):
            fleet.cluster.command("backup", folder / "files")


def restore(fleet: Fleet) -> None:
    folder = fleet.folder / "backup"
    _restore(fleet, "restore", folder, folder / "files")


def bucket_backup(fleet: Fleet) -> None:
    """Makes two encrypted backups while clients push."""
    folder = fleet.folder / "bucket"
    first = "first backup to a bucket"
    has_first = fleet.keep(first)
    if not has_first:
        fleet.cluster.command("backup", "new-secret", _emptied(folder) / "secret")
    with _serving(folder) as (words, variables):
        if not has_first:
            seaweedfs.client_of(variables["AWS_ENDPOINT_URL_S3"]).create_bucket(Bucket=BUCKET)
            with amid_pushes(fleet, first) as figures:
                fleet.cluster.command("backup", *words, **variables)
                figures["count"] = len(fleet.ledger.read())
        fleet.ledger.copy_to(_promised(folder))
        with amid_pushes(fleet, "later backup to a bucket"):
            fleet.cluster.command("backup", *words, **variables)


def bucket_restore(fleet: Fleet) -> None:
    folder = fleet.folder / "bucket"
    with _serving(folder) as (words, variables):
        _restore(fleet, "restore from a bucket", folder, *words, **variables)


def _restore(fleet: Fleet, row: str, folder: Path, *words: str | Path, **variables: str) -> None:
    """Restores to a new cluster, checks it, and removes it. After an interruption, it continues
    with the same cluster."""
    cluster = Cluster(folder / "restored", fleet.checkout)
    checked = f"{row}, check"
    if not fleet.is_resumed:
        cluster.discard()
    try:
        if not fleet.keep(row):
            with cluster.operated(), fleet.measuring(row, cluster) as figures:
                report = cluster.command("restore", *words, "--yes", "--json", **variables).json()
                figures["count"] = len(report["restored"])
        if not fleet.keep(checked):
            with cluster.operated(), fleet.measuring(checked, cluster) as figures:
                figures["count"] = contents.check(cluster.api(), _promised(folder), fleet.folder)
    finally:
        cluster.stop()
    cluster.discard()


def _promised(folder: Path) -> Ledger:
    """Returns the pushes that had been acknowledged when the folder's last backup began."""
    return Ledger(folder / "pushes")


@contextmanager
def _serving(folder: Path) -> Iterator[tuple[list[str], dict[str, str]]]:
    """Runs SeaweedFS. Yields the arguments and variables with which a command reaches it."""
    ports = seaweedfs.new_ports()
    with seaweedfs.seaweedfs("weed", folder, ports, seaweedfs.SECRET):
        words = [f"s3://{BUCKET}/git", "--secret-file", str(folder / "secret")]
        yield words, seaweedfs.environment_of(ports)


def _emptied(folder: Path) -> Path:
    Cluster(folder / "restored", None).stop()
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    return folder

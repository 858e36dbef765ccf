"""``gitquorum backup``."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from node.backup import BackupOutcome, make_backup, notices
from node.client.wording import megabytes
from node.command.backup.machine import as_backup_owner, keys_at, record_good_backup
from node.command.local.home import Home
from node.command.options import BackupFolder, NodeUrl
from node.command.output import Output
from node.crypto.invitations import Welcome


def make(
    url: NodeUrl,
    path: BackupFolder,
    keep: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="Then remove old backups, as backup prune does."),
    ],
    output: Output,
    home: Home,
    *,
    with_keys: Annotated[
        bool,
        typer.Option(
            "--with-keys",
            help=(
                "On a node's machine: also save the shared keys and settings, for setup --restore."
            ),
        ),
    ] = False,
) -> None:
    """Back up a running cluster. Copies only data that is not yet in the folder.
    The word "make" is optional."""
    keys = keys_at(home, url) if with_keys else None
    with as_backup_owner(home, path):
        backup(url, path, keep, output, keys)
    record_good_backup(home, path)


def backup(
    url: str, path: Path, keep: int | None, output: Output, keys: Welcome | None = None
) -> dict[str, Any]:
    """Makes a backup, and returns its summary. Raises ``CommandError`` if it lacks anything."""
    outcome = make_backup(url, path, output, keep=keep, keys=keys)
    result = _as_json(outcome)
    output.result(result, _as_text(outcome))
    outcome.check()
    return result


def _as_json(outcome: BackupOutcome) -> dict[str, Any]:
    return {
        "folder": str(outcome.path),
        "number": outcome.number,
        "at": outcome.backup.at,
        "repositories": len(outcome.backup.repositories),
        "packs_copied": outcome.packs_copied,
        "large_files_copied": outcome.large_files_copied,
        "bytes_copied": outcome.bytes_copied,
        "missed": outcome.backup.missed,
        "removed": outcome.pruned.removed,
        "protected": [each.as_json() for each in outcome.pruned.protected],
        "last_copies": outcome.pruned.last_copies,
        "only_copies": [each.as_json() for each in outcome.only_copies],
        "unfinished": outcome.unfinished,
        "large_files_lacking": [asdict(each) for each in outcome.lacking_files],
    }


def _as_text(outcome: BackupOutcome) -> str:
    pruned = outcome.pruned
    told = f"backup {outcome.number} in {outcome.path}: {outcome.backup.contents}"
    told += f"; {outcome.packs_copied} new packs"
    if outcome.large_files_copied:
        told += f", {outcome.large_files_copied} new large files"
    told += f", {megabytes(outcome.bytes_copied)}"
    if pruned.removed:
        told += f"; {len(pruned.removed)} old backups removed"
    if outcome.lacking_files:
        told += f"; large files that it lacks: {len(outcome.lacking_files)}"
    protected = dict.fromkeys((*outcome.only_copies, *pruned.protected))
    return "\n".join([told, *notices(outcome.path, protected, pruned.last_copies)])

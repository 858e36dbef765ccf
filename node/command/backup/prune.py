"""``gitquorum backup prune``."""

from typing import Annotated, Any

import typer

from node.backup import notices, prune_backups
from node.client.wording import counted, megabytes, some
from node.command.options import BackupFolder
from node.command.output import Output


def prune(
    path: BackupFolder,
    keep: Annotated[int, typer.Option(min=1, metavar="N", help="Keep the last N backups.")],
    output: Output,
    *,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what would be removed.")
    ] = False,
    give_up: Annotated[
        list[int] | None,
        typer.Option(
            min=1,
            metavar="NUMBER",
            help="Remove this backup, even if it has the only copy of something. Repeatable.",
        ),
    ] = None,
) -> dict[str, Any]:
    """Remove old backups, except those with the only copy of something.
    Needs no cluster and no free space."""
    pruned = prune_backups(path, keep, give_up or (), dry_run=dry_run)
    result = {
        "folder": str(path),
        "dry_run": dry_run,
        "removed": pruned.removed,
        "kept": pruned.kept,
        "protected": [each.as_json() for each in pruned.protected],
        "last_copies": pruned.last_copies,
        "files_removed": pruned.files,
        "bytes_freed": pruned.size_bytes,
    }
    noun = "backups" if len(pruned.removed) > 1 else "backup"
    backups = f"{noun} {some(pruned.removed)}" if pruned.removed else "no backup"
    verb = "would remove" if dry_run else "removed"
    told = f"{verb} {backups} and {counted(pruned.files, 'file')}"
    told += f", {megabytes(pruned.size_bytes)}; {counted(len(pruned.kept), 'backup')} kept"
    output.result(result, "\n".join([told, *notices(path, pruned.protected, pruned.last_copies)]))
    return result

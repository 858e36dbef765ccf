"""``gitquorum backup``."""

from contextlib import nullcontext
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated, Any

import typer

from node.cli.backup import BackupOutcome, Destination, make_backup
from node.cli.command.backup.destination import BackupFolder
from node.cli.command.backup.machine import as_backup_owner, keys_at
from node.cli.command.backup.prune import NO_PERIODS, Periods
from node.cli.command.options import From, NodeUrl
from node.cli.command.output import Output
from node.cli.deploy.local.home import Home
from node.common.crypto.invitations import Welcome
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted
from node.migrations.backup_timer import is_run_by_timer


def make(
    url: NodeUrl,
    path: BackupFolder,
    keep: Annotated[
        int | None,
        typer.Option(
            ge=1,
            metavar="N",
            description="Afterwards, keep only the last N backups, as backup prune does.",
        ),
    ],
    output: Output,
    home: Home,
    *,
    periods: Annotated[Periods, From(Periods)] = NO_PERIODS,
    with_keys: Annotated[
        bool,
        typer.Option(
            "--with-keys",
            description=(
                "On a deployed node's machine: also save the shared keys and settings, for "
                "setup --restore."
            ),
        ),
    ] = False,
) -> None:
    """Back up a running cluster. Copies only data that is not yet in the folder.
    The word "make" is optional."""
    keys = keys_at(home, url) if with_keys else None
    destination = Destination.of(path)
    directory = destination.path
    if keys and not (directory or destination.secret):
        output.warning(
            "the keys are not encrypted: whoever can read the bucket can pose as the cluster"
        )
    with as_backup_owner(home, directory) if directory else nullcontext():
        backup(url, path, keep, output, keys, periods=periods)


def backup(
    url: str,
    path: Path | Destination,
    keep: int | None,
    output: Output,
    keys: Welcome | None = None,
    *,
    periods: Periods = NO_PERIODS,
) -> dict[str, Any]:
    """Makes a backup, and returns its summary. Raises ``CommandError`` if it lacks anything."""
    wanted = periods.with_last(keep)
    scheduled = is_run_by_timer()
    if wanted and scheduled:
        wanted = replace(wanted, manual=True)
    outcome = make_backup(url, path, output, keep=wanted, keys=keys, scheduled=scheduled)
    result = _as_json(outcome)
    output.result(result, _as_text(outcome))
    outcome.check()
    return result


def _as_json(outcome: BackupOutcome) -> dict[str, Any]:
    return {
        "folder": str(outcome.destination),
        "number": outcome.number,
        "at": outcome.backup.at,
        "complete": outcome.is_complete,
        "encrypted": bool(outcome.destination.secret),
        "cluster_id": outcome.backup.cluster_id,
        "repositories": len(outcome.backup.repositories),
        "packs_copied": outcome.copied.packs,
        "large_files_copied": outcome.copied.files,
        "bytes_copied": outcome.copied.size_bytes,
        "missed": outcome.backup.missed,
        "unconfirmed_rights": outcome.backup.unconfirmed,
        "removed": outcome.pruned.removed,
        "prune_error": outcome.prune_error,
        "protected": [each.as_json() for each in outcome.pruned.protected],
        "last_copies": outcome.pruned.last_copies,
        "only_copies": [each.as_json() for each in outcome.only_copies],
        "unfinished": outcome.unfinished,
        "large_files_lacking": [asdict(each) for each in outcome.lacking_files],
    }


def _as_text(outcome: BackupOutcome) -> str:
    pruned = outcome.pruned
    told = f"backup {outcome.number} in {outcome.destination}: {outcome.backup.contents}"
    told += f"; {counted(outcome.copied.packs, 'new pack')}"
    if outcome.copied.files:
        told += f", {counted(outcome.copied.files, 'new large file')}"
    told += f", {decimal_size(outcome.copied.size_bytes)}"
    if pruned.removed:
        told += f"; {counted(len(pruned.removed), 'old backup')} removed"
    if outcome.lacking_files:
        told += f"; large files that it lacks: {len(outcome.lacking_files)}"
    return "\n".join([told, *outcome.notices])

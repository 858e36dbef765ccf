"""``gitquorum backup prune``."""

from dataclasses import dataclass
from typing import Annotated, Any

import typer

from node.cli.backup import Keep, prune_backups
from node.cli.client.errors import CommandError, Exit
from node.cli.command.backup.destination import BackupFolder
from node.cli.command.options import Confirm, From, never_ask
from node.cli.command.output import Output
from node.cli.command.previews import review
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted, some
from node.records.access.removals import Removal


@dataclass(frozen=True, slots=True)
class Periods:
    keep_hourly: Annotated[
        int | None,
        typer.Option(
            ge=0, metavar="N", description="Keep one backup for each of the last N hours."
        ),
    ] = None
    keep_daily: Annotated[
        int | None,
        typer.Option(ge=0, metavar="N", description="Keep one backup for each of the last N days."),
    ] = None
    keep_monthly: Annotated[
        int | None,
        typer.Option(
            ge=0, metavar="N", description="Keep one backup for each of the last N months."
        ),
    ] = None

    def with_last(self, last: int | None) -> Keep | None:
        """Returns ``None`` if no option asks to keep anything, and so none asks for pruning."""
        keep = Keep(last or 0, self.keep_hourly or 0, self.keep_daily or 0, self.keep_monthly or 0)
        return None if keep == Keep() else keep


NO_PERIODS = Periods()


def prune(
    path: BackupFolder,
    keep: Annotated[
        int | None, typer.Option(ge=1, metavar="N", description="Keep the last N backups.")
    ],
    output: Output,
    *,
    periods: Annotated[Periods, From(Periods)] = NO_PERIODS,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only show what would be removed.")
    ] = False,
    give_up: Annotated[
        list[int] | None,
        typer.Option(
            ge=1,
            metavar="NUMBER",
            description=(
                "Remove this backup, even if it has the only copy of some data. Repeatable."
            ),
        ),
    ] = None,
    confirm: Confirm = never_ask,
) -> dict[str, Any]:
    """Remove old backups, except those that have the only copy of some data. Needs no cluster and
    no free space."""
    wanted = periods.with_last(keep)
    if wanted is None:
        raise CommandError(
            "say what to keep, with --keep, --keep-hourly, --keep-daily or --keep-monthly",
            Exit.USAGE,
        )
    # A preview reads all backups once more, so a script gets only the result.
    if not dry_run and confirm is not never_ask:
        planned, notices = prune_backups(path, wanted, give_up or (), dry_run=True)
        if planned.removed:
            text = f"delete {counted(len(planned.removed), 'backup')}: {some(planned.removed)}"
            review([Removal(text)], output, confirm, "\n".join(notices))
    pruned, notices = prune_backups(path, wanted, give_up or (), dry_run=dry_run)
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
    told += f", {decimal_size(pruned.size_bytes)}; {counted(len(pruned.kept), 'backup')} kept"
    output.result(result, "\n".join([told, *notices]))
    return result

"""``gitquorum backup list``."""

from dataclasses import asdict

from node.cli.backup import Damaged, reading
from node.cli.client.errors import CommandError
from node.cli.command.backup.destination import BackupFolder
from node.cli.command.backup.verify import backup_line
from node.cli.command.output import Output
from node.common.text.wording import counted


def list_backups(path: BackupFolder, output: Output) -> None:
    """List the backups, without checking their files. Needs no cluster."""
    damaged: dict[int, Damaged] = {}
    with reading(path) as folder:
        backups = folder.summaries(damaged)
    result = {
        "folder": str(path),
        "encrypted": bool(folder.destination.secret),
        "backups": [asdict(each) for each in backups],
        "unreadable": sorted(damaged),
    }
    lines = {
        each.number: backup_line(each) + ("; scheduled" if each.scheduled else "")
        for each in backups
    }
    lines |= {number: f"backup {number} is unreadable: {why}" for number, why in damaged.items()}
    output.result(result, "\n".join(lines[number] for number in sorted(lines)))
    if damaged:
        raise CommandError(
            f"{counted(len(damaged), 'backup')} cannot be read; "
            f"see: gitquorum backup verify {folder.quoted}"
        )

"""``gitquorum backup verify``."""

from dataclasses import asdict

from node.backup import Damage, ListedBackup, Summary, verify_backups
from node.client.errors import CommandError
from node.client.wording import megabytes
from node.command.backup.destination import BackupFolder
from node.command.output import Output


def verify(path: BackupFolder, output: Output) -> None:
    """Check every byte and signature of all backups, and the saved keys. Needs no cluster. Exits
    with 1 if anything is damaged."""
    check = verify_backups(path, output)
    backups = [asdict(each) for each in check.backups]
    damaged = [
        {
            "file": file,
            "flaw": damage.flaw,
            "backups": sorted(damage.backups),
            "repositories": sorted(damage.repositories),
        }
        for file, damage in sorted(check.damages.items())
    ]
    result = {
        "folder": str(path),
        "backups": backups,
        "files": check.files,
        "bytes": check.size_bytes,
        "damaged": damaged,
    }
    lines = [
        *map(backup_line, check.backups),
        *(_damage_line(file, damage) for file, damage in sorted(check.damages.items())),
    ]
    whole = f"no damage found: {check.files} files, {megabytes(check.size_bytes)}"
    output.result(result, "\n".join(lines if damaged else [*lines, whole]))
    if damaged:
        advice = "remove them; the next backup then copies them again if the cluster still has them"
        raise CommandError(f"{len(damaged)} files in {path} are damaged: {advice}")


def backup_line(shown: ListedBackup | Summary) -> str:
    missed = f"; it missed {', '.join(shown.missed)}" if shown.missed else ""
    return f"backup {shown.number} of {shown.at}: {shown.contents}{missed}"


def _damage_line(file: str, damage: Damage) -> str:
    numbers = ", ".join(map(str, sorted(damage.backups)))
    if numbers:
        hurts = f"it affects {', '.join(sorted(damage.repositories))} in backup {numbers}"
    else:
        hurts = "no backup is known to need it"
    return f"{file} {damage.flaw}: {hurts}"

"""``gitquorum backup verify``."""

from dataclasses import asdict

from node.cli.backup import DamagedFile, ListedBackup, Summary, gaps_of, verify_backups
from node.cli.client.errors import CommandError
from node.cli.command.backup.destination import BackupFolder
from node.cli.command.output import Output
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted, some


def verify(path: BackupFolder, output: Output) -> None:
    """Check every byte and signature of all backups, and the saved keys. Needs no cluster. Exits
    with 1 if anything is damaged, or if the last backup is not complete."""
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
        "replaced": check.replaced,
    }
    lines = [
        *map(_verified_line, check.backups),
        *(_damage_line(file, damage) for file, damage in sorted(check.damages.items())),
        *(
            f"{file} has been replaced by a sound copy; you may delete it"
            for file in check.replaced
        ),
    ]
    whole = f"no damage found: {check.files} files, {decimal_size(check.size_bytes)}"
    output.result(result, "\n".join(lines if damaged else [*lines, whole]))
    if damaged:
        raise CommandError(f"{path} has {counted(len(damaged), 'damaged file')}: {check.advice}")
    if check.incompleteness:
        raise CommandError(f"{check.incompleteness}: make another backup if the cluster still runs")


def backup_line(shown: ListedBackup | Summary) -> str:
    line = f"backup {shown.number} of {shown.at}: {shown.contents}"
    gaps = gaps_of(shown)
    return f"{line}; {gaps}" if gaps else line


def _verified_line(shown: ListedBackup) -> str:
    line = backup_line(shown)
    if shown.unfinished:
        line += f"; the import or restore of {some(shown.unfinished)} had not finished"
    return line


def _damage_line(file: str, damage: DamagedFile) -> str:
    numbers = ", ".join(map(str, sorted(damage.backups)))
    if numbers:
        hurts = f"it affects {', '.join(sorted(damage.repositories))} in backup {numbers}"
    else:
        hurts = "no backup is known to need it"
    return f"{file} {damage.flaw}: {hurts}"

"""``--keep``: removes old backups, and then the files that no remaining backup refers to."""

from node.command.backup.folder import Damaged, Folder, backup_file, file_of, needed_by
from node.command.backup.proof import saved_value
from node.command.disk_map import DiskMap, TemporaryFileFailed, disk_set
from node.command.output import CommandError
from node.storage.files import fsync


def prune(folder: Folder, keep: int) -> list[int]:
    """Removes old backups and returns their numbers. Removes nothing if the remaining backups' files cannot be determined."""
    numbers = folder.numbers()
    named: DiskMap[str, bool] = disk_set()
    try:
        for number in numbers[-keep:]:
            backup = folder.backup(number)
            named.update((file_of(table, "table"), True) for table in backup.tables or ())
            for name, saved in backup.repositories.items():
                if (file := file_of(saved.snapshot, "snapshot")) not in named:
                    named[file] = True
                    named.update((each, True) for each in needed_by(saved_value(folder, name, saved, backup.signers)))
        unneeded = disk_set(file for file in folder.files() if file not in named)
    except (Damaged, TemporaryFileFailed) as error:
        advice = f"; see: gitquorum backup verify {folder.path}" if isinstance(error, Damaged) else ""
        raise CommandError(f"backup {numbers[-1]} is complete, but no old backup was removed: {error}{advice}") from error
    for number in numbers[:-keep]:
        (folder.path / backup_file(number)).unlink()
    fsync(folder.path / "backups")  # otherwise a removed backup could reappear after a power cut, without its files
    for file in unneeded:
        (folder.path / file).unlink()
    return numbers[:-keep]

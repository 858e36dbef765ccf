"""``--keep``: removes old backups, and then the files that no remaining backup refers to."""

from node.command.backup.folder import Damaged, Folder, backup_file, file_of, needed_by
from node.command.backup.proof import saved_value
from node.command.output import CommandError
from node.storage.files import fsync


def prune(folder: Folder, keep: int) -> list[int]:
    """Removes old backups and returns their numbers. Removes nothing if it cannot tell which files the other backups need."""
    numbers = folder.numbers()
    named: set[str] = set()
    try:
        for number in numbers[-keep:]:
            backup = folder.backup(number)
            for name, saved in backup.repositories.items():
                if (file := file_of(saved.snapshot, "snapshot")) not in named:
                    named.add(file)
                    named.update(needed_by(saved_value(folder, name, saved, backup.signers)))
    except Damaged as error:
        said = f"backup {numbers[-1]} is complete, but no old backup was removed: {error}"
        raise CommandError(f"{said}; see: gitquorum backup verify {folder.path}") from error
    for number in numbers[:-keep]:
        (folder.path / backup_file(number)).unlink()
    fsync(folder.path / "backups")  # otherwise a power cut could bring a backup back without its files
    for file in list(folder.files()):
        if file not in named:
            (folder.path / file).unlink()
    return numbers[:-keep]

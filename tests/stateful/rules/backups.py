"""Making and pruning backups.
A backup that has the only copy of writes that the cluster has lost must not be removed."""

import re
import shlex
from copy import deepcopy

from node.cli.backup.folder.concurrency import TOMBSTONE
from tests.longruns.accidents.deployment import Violation
from tests.stateful.model import Backups
from tests.stateful.rules import refs, repositories, rule, situation
from tests.stateful.scenario import NoEffect, require
from tests.support.interruptions import killed_before

STORES = ("folder", "encrypted folder", "bucket")
REMOVED = situation("an old backup is removed")
PROTECTED = situation("an old backup is kept, because it has the only copy")


@rule(5)
def back_up(s, keep=None):
    keep = keep or s.pick((1, 2, 30))
    result = _run(s, "backup", folder_of(s), "--keep", keep, keep=keep)
    require(
        not result.code or s.backups.cluster_replaced or s.model.unfinished,
        f"the backup failed: {result.err}",
    )
    return result


@rule(2)
def change_store(s, store=None):
    """Starts new backups elsewhere, and forgets the old ones."""
    if s.model.unfinished:
        raise NoEffect
    store = store or s.pick(each for each in STORES if each != s.backups.store)
    s.backups = Backups(s.backups.folder + 1, store)
    s.cluster.bucket.objects.clear()
    s.cluster.record(f"backups now go to a new {store}")


@rule(2)
def prune(s):
    if len(s.backups.saved) < 2:
        back_up(s, 30)
        s.write_randomly(2)
        back_up(s, 30)
    keep = s.pick((1, 1, 2))
    before = stored_files(s)
    planned = s.cluster.operate(
        "backup", "prune", folder_of(s), "--keep", keep, "--dry-run", "--json"
    )
    require(
        not planned.code and stored_files(s) == before,
        f"the dry run failed, or changed the folder: {planned.err}",
    )
    numbers = set(s.backups.saved)
    result = _run(s, "backup", "prune", folder_of(s), "--keep", keep, keep=keep)
    require(not result.code, f"pruning failed: {result.err}")
    require(
        numbers - s.backups.saved.keys() == set(planned.json["removed"]),
        "the dry run named other backups",
    )


@rule(2)
def interrupt_backup(s):
    """Kills a backup or a pruning. Later rules run them again."""
    s.write_randomly(2)
    command = ("backup", "prune") if len(s.backups.saved) > 1 and s.chance(0.4) else ("backup",)
    step = s.rng.randrange(s.pick((4, 12, 40)))
    was_killed = killed_before(step, lambda: s.cluster.operate(*command, folder_of(s), "--keep", 1))
    s.cluster.record(
        f"{' '.join(command)} --keep 1 "
        f"{'was killed before' if was_killed else 'ended before'} step {step}"
    )
    follow_folder(s)
    if not was_killed:
        raise NoEffect


@rule(1)
def fill_backup_disk(s):
    """Old backups hold an erased repository.
    When the disk is full, the operator can still make room."""
    if s.backups.store == "bucket":
        change_store(s)
    s.attempt(refs.push_large_file)
    back_up(s, 30)
    repositories.delete_permanently(s)
    s.write_randomly(3)
    if back_up(s, 30).code:
        raise NoEffect
    s.write_randomly(2)
    with s.cluster.full_disk(folder_of(s), free_bytes=0):
        result = _run(s, "backup", folder_of(s), "--keep", 1)
        if not result.code:
            return  # it has made room by itself
        commands = printed_commands(result.err)
        require(commands, f"the backup disk is full, and no command is suggested: {result.err}")
        for arguments in commands:
            followed = _run(s, *arguments)
            require(not followed.code, f"the suggested command failed: {followed.err}")
    back_up(s, 1)


def folder_of(s):
    name = f"backups-{s.backups.folder}"
    folder = f"s3://files/{name}" if s.backups.store == "bucket" else s.cluster.folder / name
    if s.backups.store != "folder":
        s.cluster.encrypted.add(str(folder))
    return folder


def printed_commands(text):
    """Returns the arguments of each command that an error message suggests."""
    return [
        shlex.split(line)
        for line in re.findall(r"(?m)(?:: |^ +)gitquorum ((?:backup|restore|repo) [^;\n]+)", text)
    ]


def is_copy_of(s, name, repository):
    s.doubt(name)
    try:
        s.check_repository(name, repository)
    except Violation as difference:
        s.cluster.record(f"{name} is no copy of repository {repository.number}: {difference}")
        return False
    return True


def note_recovered(s):
    """Takes the writes that the cluster has again out of the lost ones."""
    for saved in (each for model in s.backups.saved.values() for each in model.live.values()):
        if any(repository.holds(saved) for repository in s.model.live.values()):
            s.backups.lost -= saved.writes
    s.backups.lost -= s.model.writes


def _run(s, *arguments, keep=None):
    result = s.cluster.operate(*arguments)
    follow_folder(s)
    if keep and not result.code and len(s.backups.saved) > keep:
        require(
            s.backups.cluster_replaced or s.backups.restore_interrupted,
            f"--keep {keep} kept {sorted(s.backups.saved)}",
        )
    s.counts[PROTECTED] += bool(keep) and len(s.backups.saved) > keep
    return result


def follow_folder(s):
    """Updates the model to the backups that the folder has now, and checks what was removed."""
    backups = s.backups
    numbers = {
        int(found[1])
        for name, size in stored_files(s).items()
        if (found := re.search(r"/backups/(\d+)\.json", name)) and size != len(TOMBSTONE)
    }
    note_recovered(s)
    for number in numbers - backups.saved.keys():
        saved = backups.saved[number] = deepcopy(s.model)
        for name in [
            name for name, repository in saved.unfinished.items() if is_copy_of(s, name, repository)
        ]:
            saved.live[name] = saved.unfinished.pop(name)  # only its settings were missing
            saved.live[name].settings = {}
            saved.live[name].set_at = {}
    before = backups.writes
    removed = backups.saved.keys() - numbers
    for number in removed:
        del backups.saved[number]
    only_copies = (before - backups.writes) & backups.lost
    require(
        not only_copies,
        f"the backups {sorted(removed)} were removed, "
        f"with the only copy of {len(only_copies)} writes",
    )
    if removed:
        s.counts[REMOVED] += 1
        s.cluster.must("backup", "verify", folder_of(s))


def stored_files(s):
    if s.backups.store == "bucket":
        prefix = f"/files/backups-{s.backups.folder}/"
        objects = s.cluster.bucket.objects.items()
        return {path: len(content) for path, content in objects if path.startswith(prefix)}
    return {str(file): file.stat().st_size for file in folder_of(s).rglob("*") if file.is_file()}

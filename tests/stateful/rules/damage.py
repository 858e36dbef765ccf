"""What was verified can be restored. Once a verification has named damaged files, the next backup
is sound, even with a key that cannot overwrite."""

import os
from pathlib import Path
from unittest.mock import patch

from tests.stateful.rules import backups, refs, restores, rule
from tests.stateful.scenario import NoEffect, require
from tests.support.fakes.s3 import APPENDER


@rule(1)
def damage_a_backup(s):
    backups.change_store(s, s.pick(backups.STORES))
    s.attempt(refs.push_large_file)
    if backups.back_up(s).code or not s.model.live:
        raise NoEffect
    folder = backups.folder_of(s)
    # Encrypted files have other names in each run, so the choice is by kind.
    kinds = s.rng.sample((".pack", ".idx", ".snapshot", ".lfs", ".bundle", ".table", ".spare"), 4)
    files = [file for file in backups.stored_files(s) if set(Path(file).suffixes) & set(kinds)]
    for file in files:
        _flip_last_bit(s, file)
    s.cluster.record(f"all files of these kinds are damaged: {kinds}")

    with patch.dict(os.environ, AWS_ACCESS_KEY_ID=APPENDER):
        verified = _verified(s)
        found = verified["damaged"] + verified["replaced"]
        require(len(found) == len(files), f"{len(found)} of {len(files)} damaged files are named")
        s.write_randomly(s.pick((0, 2)))
        result = s.cluster.operate("backup", folder)
        require(not result.code, f"the backup after the damage has failed: {result.err}")
        backups.follow_folder(s)
        last = max(s.backups.saved)
        reused = [each["file"] for each in _verified(s)["damaged"] if last in each["backups"]]
        require(not reused, f"backup {last} has reused damaged files: {reused}")

    name = s.pick(s.model.live)
    restores.restore_fully(s, "--only", name, "--as", f"acme/copy-{next(s.numbers)}")
    backups.change_store(s, s.backups.store)  # the first backup may stay damaged


def _verified(s):
    return s.cluster.operate("backup", "verify", backups.folder_of(s), "--json").json


def _flip_last_bit(s, file):
    objects = s.cluster.bucket.objects
    content = bytearray(objects[file] if file in objects else Path(file).read_bytes())
    content[-1] ^= 1
    if file in objects:
        objects[file] = bytes(content)
    else:
        Path(file).write_bytes(content)

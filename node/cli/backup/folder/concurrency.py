"""Lets runs and pruners share a bucket, with no lock and no clock.

A lock would need a clock to outlive its holder, and a right to delete to be released. Instead, each
side announces its intent, and only then looks for the other's. In a strongly consistent store, at
least one of them sees the other:

    a run                                       a pruner
    1. writes a *claim*: its manifest           1. writes the names that it has *condemned*
    2. reads what is condemned, lists the       2. reads the claims and manifests that are new
       files, and starts over if one of its     3. deletes the condemned files that none of these
       own is condemned or gone                    needs
    3. creates the manifest                     4. deletes its list

The manifest's number is the successor of the newest one when the run began, and is created only if
it is free. So a run that another has overtaken starts over, and a higher number is never older.

A run does not list the files of the entries that it takes unchanged from the previous backup. It
checks in step 2 that this backup is still there, because a pruner removes a backup before its
files.

A process may pause for any time, which looks the same as its death. The list of a killed pruner
therefore stays in force, and runs store those files under other names (``files.py``). A claim stays
as long as its backup. If a number has had two claims, a tombstone replaces the backup when that is
removed, so that the run which lost can never create it.

Not guaranteed: a deletion that the bucket carries out long after its retry was answered.
"""

import secrets
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import PurePosixPath

from node.cli.backup.folder.files import Files
from node.cli.backup.folder.records import Damaged, Records
from node.cli.backup.stores.store import Store
from node.cli.client.errors import CommandError
from node.common.ports.errors import BucketRefused

TOMBSTONE = b"removed\n"
"""It is recognized by its size, which no manifest has."""


class Overtaken(Exception):
    """Another run has added a backup, or a pruner has taken a file. This run must look again."""


class Concurrency:
    def __init__(self, store: Store, records: Records, files: Files) -> None:
        self._store = store
        self._records = records
        self._files = files

    # ------------------------------------------------------------------------------------ a run

    def look(self) -> None:
        """Learns which files are condemned. The files are listed after that, so a list that has
        disappeared in between hides nothing."""
        for name in self._records.names("partial", ".condemned"):
            try:
                condemned = self._records.read(name).decode(errors="replace").split()
            except Damaged as error:
                if error.file in self._store.unreadable:
                    advice = "if no prune is running, delete that object, and run it again"
                    raise CommandError(f"{error}; {advice}") from error
            else:
                self._files.unusable.update(dict.fromkeys(condemned, True))
        self._store.refresh()

    def claim(self, number: int, manifest: bytes) -> None:
        """Raises ``Overtaken`` unless the files that the run relies on will stay."""
        self._records.create(f"partial/{number:06}-{secrets.token_hex(8)}.claim", manifest)
        if self.has_lost_files():
            raise Overtaken

    def has_lost_files(self) -> bool:
        self.look()
        return any(
            name in self._files.unusable or self._store.size(name) is None
            for name in self._files.relied_on
        )

    # --------------------------------------------------------------------------------- a pruner

    @contextmanager
    def condemning(self, names: Collection[str]) -> Iterator[None]:
        """The list stays after an error, unless it is certain that no deletion is under way."""
        record = f"partial/{secrets.token_hex(8)}.condemned"
        self._records.create(record, "\n".join(names).encode())
        try:
            yield
        except BucketRefused, Damaged:
            self._records.delete(record)
            raise
        self._records.delete(record)

    def claims(self) -> dict[str, int]:
        """Maps the names of the claims to their numbers."""
        names = self._records.names("partial", ".claim")
        digits = {name: PurePosixPath(name).name.split("-")[0] for name in names}
        return {name: int(text) for name, text in digits.items() if text.isdecimal()}

    def contested(self) -> set[int]:
        counts = Counter(self.claims().values())
        return {number for number, count in counts.items() if count > 1}

"""The cluster records that say which files of a pull request an account has marked as viewed.

They are not in the repository, where even a write of a hidden ref is a version that other readers
see, with its time. Removing an account could not erase them there either. Nor are they in the
account's record, whose every change is in the log of rights.

An account has ``SLOTS`` small records, each for one pull request, so a mark writes little. A
further pull request takes the record that was written longest ago. A restore leaves them out.
"""

from base64 import urlsafe_b64encode
from collections.abc import Collection, Iterator, Sequence
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import digest_of
from node.records.access.state import AccessState
from node.records.pulls.commits import Diff

PREFIX = "viewed/"
SLOTS = 16
FILES_MAX = 1000
"""Beyond this many marks in one pull request, the oldest go."""
KEY_PATTERN = "[A-Za-z0-9_-]{16}"


class Marks(msgspec.Struct, frozen=True, omit_defaults=True):
    pull: str
    """The key from ``muting.key_of``."""
    diff: Diff
    """The diff in which these files count as viewed."""
    files: tuple[str, ...] = ()
    """The files' keys, oldest first."""
    outdated: tuple[str, ...] = ()
    """The files that were viewed in an earlier diff, and have another change in this one."""
    serial: int = 0
    """Orders the records of an account without a clock."""

    def moved_to(self, diff: Diff, unchanged: Collection[str]) -> Marks:
        """``unchanged`` has the files whose change is the same in the other diff."""
        kept = tuple(key for key in self.files if key in unchanged)
        ended = tuple(key for key in self.files if key not in unchanged)
        return Marks(self.pull, diff, kept, (self.outdated + ended)[-FILES_MAX:])

    def changed(self, viewed: Sequence[str], unviewed: Collection[str]) -> Marks:
        files = tuple(key for key in dict.fromkeys((*self.files, *viewed)) if key not in unviewed)
        pressed = {*viewed, *unviewed}
        outdated = tuple(key for key in self.outdated if key not in pressed)
        return Marks(self.pull, self.diff, files[-FILES_MAX:], outdated)


def key_of(old_path: str, path: str) -> str:
    """Returns what stands for a file of a diff. It is too long for an author to find two alike."""
    digest = sha256(f"{old_path}\0{path}".encode(errors="surrogateescape")).digest()
    return urlsafe_b64encode(digest[:12]).decode()


def marks_of(access: AccessState, account: str, pull: str) -> Marks | None:
    return next((marks for marks in _records(access, account).values() if marks.pull == pull), None)


def storing(access: AccessState, account: str, marks: Marks) -> dict[str, bytes | None]:
    """Returns the records to write, so that these are the account's marks in their pull request."""
    records = _records(access, account)
    own = next((key for key, each in records.items() if each.pull == marks.pull), None)
    if own and replace(records[own], serial=marks.serial) == marks:
        return {}
    if not (marks.files or marks.outdated):
        return {own: None} if own else {}
    if own is None and len(records) >= SLOTS:
        own = min(records, key=lambda key: records[key].serial)
    key = own or next(key for key in _keys_of([account]) if key not in records)
    serial = 1 + max((each.serial for each in records.values()), default=0)
    return {key: msgspec.json.encode(replace(marks, serial=serial))}


def keys_in_use(access: AccessState, account: str) -> list[str]:
    """A renamed account keeps the records that it has written under its former names."""
    return [key for key in _keys_of(access.names_of(account)) if key in access.lists.cluster]


def _records(access: AccessState, account: str) -> dict[str, Marks]:
    cluster = access.lists.cluster
    keys = keys_in_use(access, account)
    return {key: msgspec.json.decode(cluster[key], type=Marks) for key in keys}


def _keys_of(names: Sequence[str]) -> Iterator[str]:
    folders = (digest_of(name)[:32] for name in names)
    return (f"{PREFIX}{folder}-{slot}" for folder in folders for slot in range(SLOTS))

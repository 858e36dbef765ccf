"""An account's allowance: what it may store in repositories to which it cannot push.

The limits hold for the whole cluster, so one cluster record for each account lists its *charges*.
A charge is written before the objects or the file that it is for, and so it is an upper bound. It
is *settled* when its proposal was merged or removed, or its file has landed or is gone. A closed
proposal keeps its commits, and therefore its charge. A restore leaves these records out.
"""

from collections.abc import Callable, Iterator, Mapping

import msgspec

from node.common.text.sizes import size_text
from node.protocol.model.ids import Digest, RepoId, digest_of
from node.records.access.state import AccessState

PREFIX = "allowance/"

COMMIT_BYTES_MAX = 100 * 1024**2
"""The limit on all packs that were pushed to an account's unmerged proposals."""
STEP_BYTES = 100 * 1024
"""A proposal's charge is a multiple of this. That limits the number of an account's proposals, and
how often its record is written, which every node keeps for good."""
FILE_BYTES_MAX = 500 * 1024**2
FILES_MAX = 200
ROOM_PER_BYTE = 10
"""An account's charges can take only a tenth of the room that is left in a quota."""


class Upload(msgspec.Struct, frozen=True, array_like=True):
    size_bytes: int
    at_ms: int


class Charges(msgspec.Struct, frozen=True, omit_defaults=True):
    """An account's charges in one repository."""

    proposals: Mapping[int, int] = {}
    """The bytes for each number."""
    files: Mapping[Digest, Upload] = {}

    @property
    def commit_bytes(self) -> int:
        return sum(self.proposals.values())

    @property
    def file_bytes(self) -> int:
        return sum(each.size_bytes for each in self.files.values())

    def including(self, more: Charges) -> Charges:
        """A charge that is repeated counts once, with its larger size."""
        proposals = {
            number: size_bytes
            for number, size_bytes in more.proposals.items()
            if size_bytes > self.proposals.get(number, 0)
        }
        files = {
            name: upload
            for name, upload in more.files.items()
            if name not in self.files or upload.size_bytes > self.files[name].size_bytes
        }
        return Charges({**self.proposals, **proposals}, {**self.files, **files})

    def without(self, settled: Charges) -> Charges:
        """A file that was charged again since it was found to be settled stays."""
        return Charges(
            {key: each for key, each in self.proposals.items() if key not in settled.proposals},
            {key: each for key, each in self.files.items() if settled.files.get(key) != each},
        )


NOTHING = Charges()

Ledger = Mapping[RepoId, Charges]
"""All charges of one account."""

_LEDGER = msgspec.json.Decoder(dict[RepoId, Charges])


def of_proposal(number: int, size_bytes: int) -> Charges:
    steps = max(1, -(-size_bytes // STEP_BYTES))
    return Charges({number: steps * STEP_BYTES})


def ledger_of(access: AccessState, account: str) -> dict[RepoId, Charges]:
    """The charges in a deleted repository do not count."""
    ledger: dict[RepoId, Charges] = {}
    for key in keys_in_use(access, account):
        for repository, charges in _LEDGER.decode(access.lists.cluster[key]).items():
            if access.lists.is_live(repository):
                ledger[repository] = ledger.get(repository, NOTHING).including(charges)
    return ledger


def storing(access: AccessState, account: str, ledger: Ledger) -> dict[str, bytes | None]:
    """Returns the cluster records to write, so that this is the account's ledger."""
    kept = {repository: each for repository, each in ledger.items() if each != NOTHING}
    if kept == ledger_of(access, account):
        return {}
    records: dict[str, bytes | None] = dict.fromkeys(keys_in_use(access, account))
    return records | {_key_of(account): msgspec.json.encode(kept) if kept else None}


def keys_in_use(access: AccessState, account: str) -> list[str]:
    """A renamed account keeps the record of its former name until its next charge."""
    return [key for key in map(_key_of, access.names_of(account)) if key in access.lists.cluster]


def uploads_to(access: AccessState, repository: RepoId) -> Iterator[Digest]:
    """Yields the files that are charged to any account. This looks at every cluster record."""
    name = msgspec.json.encode(repository)
    for key, blob in access.lists.cluster.items():
        if key.startswith(PREFIX) and name in blob:
            yield from _LEDGER.decode(blob).get(repository, NOTHING).files


def total_bytes(ledger: Ledger, counts: Callable[[RepoId], bool]) -> int:
    counted = (each for repository, each in ledger.items() if counts(repository))
    return sum(each.commit_bytes + each.file_bytes for each in counted)


def commit_bytes_left(ledger: Ledger) -> int:
    return COMMIT_BYTES_MAX - sum(each.commit_bytes for each in ledger.values())


def excess(ledger: Ledger) -> str:
    """Returns the limit that these charges exceed, or an empty string."""
    if commit_bytes_left(ledger) < 0:
        return commit_limit()
    if sum(each.file_bytes for each in ledger.values()) > FILE_BYTES_MAX:
        return f"{size_text(FILE_BYTES_MAX)} of large files"
    if sum(len(each.files) for each in ledger.values()) > FILES_MAX:
        return f"{FILES_MAX} large files"
    return ""


def commit_limit() -> str:
    return f"{size_text(COMMIT_BYTES_MAX)} of commits"


def refusal(access: AccessState, account: str, limit: str) -> str:
    """Words a refusal. If commits exceed the limit, it names the largest proposal."""
    problem = f"the unmerged proposals of an account can have {limit}: send less"
    sizes = [
        (size_bytes, access.lists.subject(repository), number)
        for repository, charges in ledger_of(access, account).items()
        for number, size_bytes in charges.proposals.items()
    ]
    if not sizes:
        return f"{problem}, or ask an admin for the role write"
    _, name, number = max(sizes)
    if limit == commit_limit():
        remedy = f"run 'gitquorum proposal remove {name} {number}'"
    else:
        remedy = "remove one, and to sweep its repository"
    return f"{problem}, have one merged, or ask an admin to {remedy}"


def _key_of(account: str) -> str:
    return PREFIX + digest_of(account)[:32]

"""Adds accounts, groups and settings for the idle repositories to the data directory of a stopped
node.

Every repository gets a description of its own and a grant. The records depend only on their
numbers, so they match on all nodes. ``role_of`` says what they grant.
"""

import json
import shutil
import struct
import subprocess
import zlib
from collections.abc import Iterator
from hashlib import file_digest, sha1
from itertools import islice
from pathlib import Path

from node.config import Config
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.model.change import (
    UPDATES_PER_REQUEST_MAX,
    Change,
    ChangeKind,
    PackRef,
    RefUpdate,
    Request,
)
from node.protocol.model.ids import ZERO_OID, Digest, TxnId
from node.protocol.model.object_format import ObjectFormat
from node.records.access.credentials.tokens import sha256_of
from node.records.access.records import ACCESS_REPOSITORY, tag_of
from node.storage.journal.journal import SqliteJournal
from tests.support.cluster.idle_repositories import AT_MS, OWNERS, name_of

PEOPLE = 1000
_SUBJECTS = ("billing", "search", "mobile", "firmware", "payroll", "analytics", "website")


def secret_of(person: int, may: str) -> str:
    return f"gqt_idle-{person}-{may}"


def is_disabled(person: int) -> bool:
    return person % 97 == 0


def is_public(number: int) -> bool:
    return number % 101 == 100


def role_of(person: int, number: int) -> str:
    """Returns the role of a person in a repository, apart from its visibility: ``read``, ``write``
    or nothing."""
    roles = {_grant(number)} if person == number % PEOPLE else set()
    roles |= {_membership(person)} if (person + 1) % OWNERS == number % OWNERS else set()
    return max(roles, default="")


def _grant(number: int) -> str:
    return "write" if number % 3 else "read"


def _membership(person: int) -> str:
    return "write" if person // OWNERS % 2 else "read"


def _records(repositories: int) -> Iterator[tuple[str, bytes]]:
    def record(name: str, **fields: object) -> tuple[str, bytes]:
        return name, json.dumps(fields, separators=(",", ":")).encode()

    for person in range(PEOPLE):
        tokens = {
            may: {"sha256": sha256_of(secret_of(person, may)), "may": may}
            for may in ("read", "write")
        }
        yield record(f"person-{person}", kind="user", disabled=is_disabled(person), tokens=tokens)
    for owner in range(OWNERS):
        members = {
            f"person-{each}": _membership(each)
            for each in range((owner - 1) % OWNERS, PEOPLE, OWNERS)
        }
        yield record(f"team-{owner}", kind="group", members=members)
    for number in (
        number for owner in range(OWNERS) for number in range(owner, repositories, OWNERS)
    ):
        about = f"{_SUBJECTS[number % 7]} service {number}"
        grants = {f"person-{number % PEOPLE}": _grant(number)}
        yield record(name_of(number), about=about, public=is_public(number), grants=grants)


def write_pack(repositories: int, folder: Path) -> PackRef:
    """Writes a pack with all records, and its index, to ``folder``."""
    content = bytearray(b"PACK" + struct.pack(">II", 2, PEOPLE + OWNERS + repositories))
    for _, blob in _records(repositories):  # each size takes two bytes of the object's header
        content += bytes((0xB0 | len(blob) & 15, len(blob) >> 4)) + zlib.compress(blob, 0, 9)
    checksum = sha1(content)
    base = folder / f"pack-{checksum.hexdigest()}"
    base.with_suffix(".pack").write_bytes(content + checksum.digest())
    subprocess.run(
        ["git", "index-pack", "--no-rev-index", f"{base}.pack"],
        cwd=folder,
        capture_output=True,
        check=True,
    )
    return PackRef(
        base.name, *_measured(base.with_suffix(".pack")), *_measured(base.with_suffix(".idx"))
    )


def _measured(path: Path) -> tuple[Digest, int]:
    with path.open("rb") as file:
        return Digest(file_digest(file, "sha256").hexdigest()), path.stat().st_size


async def add_records(
    config: Config, repositories: int, pack: PackRef, folder: Path, *, replay: bool
) -> None:
    """Commits the records of ``write_pack``.
    With ``replay``, the node writes their tags to git's files when it starts."""
    key = ACCESS_REPOSITORY.key
    records = _records(repositories)
    packs = [pack]
    for suffix in (".pack", ".idx"):
        shutil.copy(folder / (pack.name + suffix), config.data_dir / f"{key}.git/objects/pack")
    journal = SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)
    try:
        position = (await journal.load(key, config.voters)).register.position
        while page := list(islice(records, UPDATES_PER_REQUEST_MAX)):
            updates = tuple(
                RefUpdate(tag_of(name), ZERO_OID, ObjectFormat.SHA1.oid_of(b"blob", blob))
                for name, blob in page
            )
            txn = TxnId(f"20270115-f{position.version:019}")
            asked = Request(
                txn, "bench", config.voters.nodes[0], AT_MS, updates, packs=tuple(packs)
            )
            change = Change(key, position, ChangeKind.UPDATE, (asked,))
            await journal.write(CommitOp(key, change), at_ms=AT_MS)
            position = change.position
            packs = []
        if not replay:
            await journal.mark_synced(key, position.version)
    finally:
        await journal.close()

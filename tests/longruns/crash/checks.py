"""Invariants of the disk after a fault and a restart: every promise is kept, and nothing is half
done."""

import os
from collections.abc import Iterable, Mapping
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any

from node.common.ports.errors import RepositoryAbsent
from node.protocol.model.ids import Ballot, RepoId, TxnId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.git.locations import QUARANTINE, STAGE, TRASH
from node.storage.git.packs.multi_pack_index import bitmap_of
from tests.longruns.crash.scripts import PUSHES_MAX
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import NAME, B
from tests.support.in_process.insides import held_packs
from tests.support.values.git import git, refs_by_git, refs_of

RecordedEvents = Iterable[Mapping[str, Any]]
REPOSITORIES = [
    ACCESS_REPOSITORY.key,
    NAME.key,
    *(RepoId(f"{NAME.key}-{number}") for number in range(1, PUSHES_MAX)),
]


async def promises(node: Subject, told: RecordedEvents) -> list[str]:
    """Reports an error if an acknowledged operation is missing, or if an aborted operation took
    effect."""
    journal = node.journal
    wrong = []
    try:
        replica = await node.replica()
    except RepositoryAbsent:
        promised = (message for message in told if message["kind"] in ("committed", "pushed"))
        return [f"the repository is not listed, despite {message}" for message in promised]
    record = replica.voter.record
    register = replica.applied_register
    pushed: dict[str, str] = {}
    for message in told:
        match message["kind"]:
            case "committed":
                if message["version"] in await journal.skipped(NAME.key):
                    continue  # a snapshot of a later version includes this change
                pages = [
                    await journal.history(one, message["version"] - 1, 1) for one in REPOSITORIES
                ]
                if message["digest"] not in {
                    entry.change.position.digest for page in pages for entry in page
                }:
                    wrong.append(
                        f"version {message['version']} was acknowledged and is not in history"
                    )
            case "pushed":
                pushed[message["ref"]] = message["oid"]
            case "promised":
                if record.promised < Ballot(message["round"], B, message["attempt"]):
                    wrong.append(f"the promise of {message['round']} is gone: {record.promised}")
            case "accepted":
                wrong += _accepted(message, record)
            case "aborted" | "rejected":
                if message.get("txn") and await journal.find(TxnId(message["txn"])):
                    wrong.append(f"{message['txn']} was {message['kind']} and is in history")
                own = record.in_doubt
                if (
                    own is not None
                    and message.get("txn") in own.txns
                    and record.promised == record.accepted_ballot
                ):
                    wrong.append(f"{message['txn']} was {message['kind']} and may still be decided")
    wrong += large_files(node, register)
    there = refs_of(register)
    return wrong + [
        f"{ref} was pushed and is {there.get(ref)}"
        for ref, oid in pushed.items()
        if there.get(ref) != oid
    ]


def large_files(node: Subject, register: Register) -> list[str]:
    """Reports each listed large file that is not intact on the disk (L1)."""
    wrong = []
    for name in register.files:
        path = node.data_dir / ".lfs" / name[:2] / name
        if not path.is_file() or sha256(path.read_bytes()).hexdigest() != name:
            wrong.append(f"large file {name} is listed, and not whole on the disk")
    return wrong


def _accepted(message: Mapping[str, Any], record: Any) -> list[str]:
    ballot = Ballot(message["round"], B, message["attempt"])
    if record.accepted_ballot < ballot:
        return [f"the vote at {ballot} is forgotten: {record.accepted}"]
    if record.accepted_ballot == ballot:
        change = record.accepted.change
        digest = change.position.digest if change else ""
        if digest != message["digest"]:
            return [f"the vote at {ballot} was for something else"]
    return []


async def visible(node: Subject, told: RecordedEvents) -> list[str]:
    """Checks that disk and journal agree, that git finds no errors, and that every ref has its old
    or its requested value."""
    wrong: list[str] = []
    asked = {(message["ref"], message["oid"]) for message in told if message["kind"] == "asked"}
    existing: set[str] = set()
    after = ""
    while page := await node.journal.repositories(after, 100):
        for one in page:
            replica = await node.replica(one.repository)
            existing.add(one.name)
            await replica.write_out(timeout_s=node.patience_s)
            wrong += _repository(node, replica.applied_register)
            if replica.applied != replica.register.position.version:
                wrong.append(
                    f"{one.name}: applied {replica.applied}, "
                    f"committed {replica.register.position.version}"
                )
            if asked and one.repository != ACCESS_REPOSITORY.key:
                wrong += [
                    f"{ref} is {oid}"
                    for ref, oid in refs_of(replica.register).items()
                    if (ref, oid) not in asked
                ]
        after = page[-1].repository
    for owner in node.data_dir.iterdir():
        if owner.is_dir() and not owner.name.startswith("."):
            wrong += [
                f"{f} is on disk and not in the journal"
                for f in owner.iterdir()
                if f"{owner.name}/{f.stem}" not in existing
            ]
    return wrong


def _repository(node: Subject, register: Register) -> list[str]:
    folder = node.store.path(register.name)
    if not folder.is_dir():
        return [f"{register.name} is not on disk"]
    wrong = []
    said = git("-C", folder, "for-each-ref", check=False)
    if "warning" in said or "error" in said:
        return [f"{register.name}: git for-each-ref: {said}"]
    there = refs_by_git(folder)
    expected = refs_of(replace(register, refs=register.refs.resident))
    if there != expected:
        wrong.append(f"{register.name}: refs on disk {there}, in the journal {expected}")
    head = git("-C", folder, "symbolic-ref", "HEAD").strip()
    if head != register.head:
        wrong.append(f"{register.name}: HEAD is {head}")
    said = git("-C", folder, "fsck", "--strict", "--full", check=False)
    if (
        "error" in said
        or "missing" in said
        or "fatal" in said
        or "corrupt" in said
        or "broken" in said
    ):
        wrong.append(f"{register.name}: git fsck: {said}")
    walk = ("-C", folder, "rev-list", "--objects", "--count", "--all")
    if bitmap_of(folder) and git(*walk, "--use-bitmap-index", check=False) != git(
        *walk, check=False
    ):
        wrong.append(f"{register.name}: its bitmap is wrong")
    return wrong


async def leftovers(node: Subject) -> list[str]:
    """Reports unfinished files that remain after journal replay. A pack may stay staged while the
    journal references it. It may also stay until the next start if the journal referenced it at
    startup, or for one minute after it was applied."""
    named = await node.journal.packs_in_use() | held_packs(node.store)
    wrong = [
        f"left in {QUARANTINE}: {path.name}" for path in (node.data_dir / QUARANTINE).iterdir()
    ]
    wrong += [f"left in {TRASH}: {path.name}" for path in (node.data_dir / TRASH).iterdir()]
    wrong += [
        f"left in {STAGE}: {p.name}"
        for p in (node.data_dir / STAGE).iterdir()
        if p.name.partition(".")[0] not in named
    ]
    for here, _, files in os.walk(node.data_dir):
        wrong += [
            f"left: {Path(here, name)}"
            for name in files
            if _unfinished(Path(here, name), node.data_dir)
        ]
    return wrong


def _unfinished(path: Path, data_dir: Path) -> bool:
    is_lock = path.name.endswith(".lock") and path != data_dir / ".lock"
    return is_lock or path.name.startswith("tmp_")

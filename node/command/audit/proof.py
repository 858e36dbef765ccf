"""Reads all changes of a journal, and checks each one before it is shown.

A change's digest covers its content, and the signatures in its certificate cover the digest.
Forging the journal therefore requires the keys of a quorum. The journal's own checksums are
ignored, because a forger can recompute them.

Trust starts at the configured members. The proven history of ``gitquorum/access`` adds the keys of
later nodes and the first voters of each repository, and each proven handover names the next voters
(P12).

The checks cannot detect a forger who removes the newest changes and also their repository's row.
Other nodes still have them.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count

from nacl.signing import VerifyKey

from node.access.log import updates_of
from node.access.records import ACCESS_REPOSITORY, OWNER_PREFIX
from node.catalog.nodes import NODES_KEY, NodeList, decode_nodes
from node.catalog.repositories import Lists, cluster_tag
from node.client.disk_lists import ReadBlobs, lists_of, renames_of
from node.client.disk_map import DiskMap
from node.command.audit.cluster import list_updates
from node.config import Config
from node.crypto.keys import read_public, verify_by
from node.ports.errors import JournalRefused
from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, Position, RefName
from node.protocol.model.quorum import VoterSet
from node.storage.journal import inspection
from node.storage.journal.codec import read_certificate, read_change


@dataclass(frozen=True, slots=True)
class Checked:
    """One row of history: either a proven change, or the reason why the row is not trusted."""

    repository: str
    version: int
    change: Change | None
    flaw: str = ""


class Proofs:
    """Checks certificates with the public keys of a configuration, retired ones included."""

    def __init__(self, config: Config, earlier: Iterable[Sequence[str]] = ()) -> None:
        """Initially trusts only the current and ``earlier`` member sets, so that a single node
        cannot pose as a quorum."""
        sets = [config.voters, *(VoterSet.of(map(NodeId, names)) for names in earlier)]
        self.lists = Lists()
        self.renames: Mapping[str, str] = {}
        """The present name of each renamed account or group, by its former names."""
        self._founders = sets
        self._handed_to: DiskMap[str, VoterSet] = DiskMap(VoterSet)
        """Maps each repository to the voters named by its most recently checked handover."""
        self._keys: dict[NodeId, list[VerifyKey]] = {
            NodeId(member.id): [
                read_public(key) for key in (*member.public_keys, *member.retired_keys)
            ]
            for member in config.members
        }

    def trust(self, nodes: NodeList) -> None:
        """Trusts the founders and keys in ``nodes`` from now on."""
        founders = VoterSet.of(nodes.founders)
        if founders not in self._founders:
            self._founders.append(founders)
        for node, record in nodes.nodes.items():
            known = self._keys.setdefault(node, [])
            known += [
                key
                for key in map(read_public, (*record.public_keys, *record.retired_keys))
                if key not in known
            ]

    def read_lists(self, db: sqlite3.Connection, read: ReadBlobs) -> None:
        """Reads the lists and the renames.
        Call this before ``changes``, as a change may precede its repository's entry."""
        oids: DiskMap[RefName, Oid] = DiskMap(Oid)
        owners: DiskMap[str, Oid] = DiskMap(Oid)
        for row in self._checked(db, inspection.changes_of(db, ACCESS_REPOSITORY.key)):
            if not (row.change and row.change.value):
                continue
            for update in updates_of(row.change):
                if update.ref.startswith(OWNER_PREFIX):
                    owners[update.ref.removeprefix(OWNER_PREFIX)] = update.new
            for update in list_updates(row.change):
                oids[update.ref] = update.new
                if update.ref == cluster_tag(NODES_KEY):
                    blob = read([update.new]).get(update.new)
                    if blob:
                        self.trust(decode_nodes(blob))
        self.lists = lists_of(oids.items(), read)
        existing = ((owner, oid) for owner, oid in owners.items() if oid != ZERO_OID)
        self.renames = renames_of(existing, read)

    def changes(self, db: sqlite3.Connection) -> Iterator[Checked]:
        """Yields the changes in order of arrival, except that a change always follows its base.
        Memory use is constant."""
        return self._checked(db, inspection.all_changes(db))

    def _checked(
        self, db: sqlite3.Connection, rows: Iterable[inspection.ChangeRow]
    ) -> Iterator[Checked]:
        self._handed_to = DiskMap(VoterSet)
        for repository, version, text, certificate in rows:
            try:
                change = read_change(text)
                flaw = self._flaw(db, repository, version, change, certificate)
            except JournalRefused:
                yield Checked(repository, version, None, "it cannot be read")
                continue
            if change.handover and not flaw:
                self._handed_to[repository] = change.handover.new
            yield Checked(repository, version, None if flaw else change, flaw)

    def _flaw(
        self,
        db: sqlite3.Connection,
        repository: str,
        version: int,
        change: Change,
        certificate: str | None,
    ) -> str:
        """Checks the change against the nodes' signatures.
        Returns why the check failed, or an empty string on success."""
        if (change.repository, change.position.version) != (repository, version):
            return "it is stored under the wrong repository or version"
        listing = self.lists.get(repository)
        in_force = self._handed_to.get(repository, listing.voters if listing else None)
        believed = [in_force] if in_force else self._founders
        if certificate is not None:
            return self._unproven(change.position, repository, certificate, believed)
        return self._unproven_by_later(db, change, believed)

    def _unproven(
        self, position: Position, repository: str, text: str, believed: Sequence[VoterSet]
    ) -> str:
        certificate = read_certificate(text)
        if (certificate.repository, certificate.position) != (repository, position):
            return "it was edited: its certificate is for different content"
        voters = next((each for each in believed if each.digest == certificate.voters), None)
        if voters is None and self.lists.enabled:
            return "it was not decided by the voters that its verified history names"
        if voters is None:
            return (
                "it was decided by nodes that are not the members; if they were members once, "
                "name them with --members"
            )
        return certificate.flaw(voters, self._verify) or ""

    def _unproven_by_later(
        self, db: sqlite3.Connection, change: Change, believed: Sequence[VoterSet]
    ) -> str:
        """Verifies an uncertified change using a later change's certificate.
        Returns why that failed, or an empty string."""
        position = change.position
        later = change
        for version in count(position.version + 1):
            # Trust the new voters only if the handover does not shrink the majority.
            if handover := later.handover:
                if (
                    handover.old not in believed
                    or handover.objection(handover.old)
                    or handover.new.majority < handover.old.majority
                ):
                    return "it has no certificate, and the later voters cannot prove it"
                believed = [handover.new]
            row = inspection.change_at(db, change.repository, version)
            if row is None:
                return "it has no certificate, and no later change proves it"
            later = read_change(row.change)
            if later.base != position:
                return "it was edited: the next change has a different base"
            position = later.position
            if row.certificate is not None:
                return self._unproven(position, change.repository, row.certificate, believed)
        raise AssertionError("count() never ends")

    def _verify(self, node: NodeId, message: bytes, signature: bytes) -> bool:
        return verify_by(self._keys.get(node, ()), message, signature)


def gaps(db: sqlite3.Connection) -> Iterator[Checked]:
    """Yields the repositories with missing changes.
    The changes in a damaged block of old history count as missing."""
    for repository, version, there in inspection.gaps(db):
        yield Checked(
            repository, version, None, f"{version - there} of its {version} changes are missing"
        )

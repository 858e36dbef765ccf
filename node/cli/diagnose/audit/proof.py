"""Checks each change of a journal before it is shown.

A change's digest covers its content, and the signatures in its certificate cover the digest.
Forging the journal therefore requires the keys of a quorum. The journal's own checksums are
ignored, because a forger can recompute them.

Trust starts at the configured members. The proven history of ``gitquorum/access`` adds the keys of
later nodes and the first voters of each repository, and each proven handover names the next voters
(P12). An audit of a period skips the other changes, but not the handovers among them. It takes the
lists from the journal's present refs, whose digest the newest change contains (K6).

The checks cannot detect a forger who removes the newest changes and also their repository's row.
Other nodes still have them.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count

from nacl.signing import VerifyKey

from node.cli.client.disk_lists import ReadBlobs, lists_of, renames_of
from node.cli.client.disk_map import DiskMap
from node.cli.diagnose.audit.cluster import list_updates
from node.cli.diagnose.audit.history import AuditedHistory
from node.common.crypto.keys import read_public, verify_by
from node.common.period import ALWAYS, latest_ms
from node.common.ports.errors import JournalDamaged, JournalRefused
from node.config import Config
from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, Position, RefName
from node.protocol.model.quorum import VoterSet
from node.records.access.log import updates_of
from node.records.access.records import ACCESS_REPOSITORY, OWNER_PREFIX
from node.records.catalog.nodes import NODES_KEY, NodeList, decode_nodes
from node.records.catalog.repositories import LIST_PREFIXES, Lists, cluster_tag
from node.storage.journal import inspection
from node.storage.journal.codec import read_certificate, read_change
from node.storage.journal.tables.versions import HIGHEST

ACCESS = ACCESS_REPOSITORY.key
NODES_TAG = cluster_tag(NODES_KEY)


@dataclass(frozen=True, slots=True)
class Checked:
    """One row of history: either a proven change, or the reason why the row is not trusted."""

    repository: str
    version: int
    change: Change | None
    flaw: str = ""
    warning: str = ""


@dataclass(frozen=True, slots=True)
class Present:
    """The tags of ``gitquorum/access`` at its newest version. Deleted ones may be ``ZERO_OID``."""

    tags: Mapping[RefName, Oid]
    version: int

    def reading(self, read: ReadBlobs) -> ReadBlobs:
        """Reads the blobs of these tags. Such a blob is collected only after a later change has
        replaced it, so it is sought in the archive of the changes that follow (K11)."""
        return lambda oids: read(dict.fromkeys(oids, self.version + 1))


class Proofs:
    """Checks certificates with the public keys of a configuration, retired ones included."""

    def __init__(self, config: Config, earlier: Iterable[Sequence[str]] = ()) -> None:
        """Initially trusts only the current and ``earlier`` member sets, so that a single node
        cannot pose as a quorum."""
        sets = [config.voters, *(VoterSet.of(map(NodeId, names)) for names in earlier)]
        self.lists = Lists()
        self.renames: Mapping[str, str] = {}
        """The present name of each renamed account or group, by its former names."""
        self.unreadable: DiskMap[RefName, int] = DiskMap(int)
        """The tags of the lists whose blobs are missing, each with a version that needs it."""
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

    def read_lists(self, history: AuditedHistory, read: ReadBlobs) -> Present:
        """Reads the lists and the renames from all history of ``gitquorum/access``.
        Call this before ``changes``, as a change may precede its repository's entry."""
        oids: DiskMap[RefName, Oid] = DiskMap(Oid)
        versions: DiskMap[RefName, int] = DiskMap(int)
        proven = 0
        self._handed_to.clear()
        for row in history.rows(ACCESS, history.spans(ACCESS)):
            change = self._check(history, row).change
            if change:
                proven += 1
            if not (change and change.value):
                continue
            for update in (*updates_of(change), *list_updates(change)):
                oids[update.ref] = update.new
                versions[update.ref] = row.version
            self._trust_nodes_in(change, read)

        newest = sum(map(len, history.spans(ACCESS)))
        # A replay that lacks a change would show that change's records as they were before it.
        present = self.read_present(history, read) if proven < newest else None
        if present:
            return present
        present = Present(oids, newest)
        missing = self._take_lists(oids, present.reading(read))
        self.unreadable.update((tag, versions[tag]) for tag in missing)
        return present

    def read_present(self, history: AuditedHistory, read: ReadBlobs) -> Present | None:
        """Like ``read_lists``, but reads the present tags of ``gitquorum/access``.
        Returns ``None`` if they cannot be proven without the history."""
        self._handed_to.clear()
        oids: DiskMap[RefName, Oid] = DiskMap(Oid)
        members = self._founders[0]
        try:
            version, value = history.journal.read(inspection.present_refs, ACCESS, members, oids)
        except JournalDamaged, JournalRefused:
            return None
        self._skip(history, ACCESS, range(1, version), read)
        newest = self._proven(history, ACCESS, version)
        if newest is None or newest.value != value:
            return None
        present = Present(oids, version)
        missing = self._take_lists(oids, present.reading(read))
        self.unreadable.update((tag, version) for tag in missing)
        if NODES_KEY in self.lists.cluster:
            self.trust(decode_nodes(self.lists.cluster[NODES_KEY]))
        return present

    def changes(self, history: AuditedHistory) -> Iterator[Checked]:
        """Checks the rows of ``AuditedHistory.merged``. Memory use is constant."""
        self._handed_to.clear()
        if history.period == ALWAYS:
            yield from (self._check(history, row) for row in history.merged())
            return

        previous: DiskMap[str, tuple[int, int]] = DiskMap(tuple[int, int])
        for row in history.merged():
            version, at_ms = previous.get(row.repository, (0, 0))
            skipped = range(version + 1, row.version)
            self._skip(history, row.repository, skipped)
            checked = self._check(history, row)
            change = checked.change
            previous[row.repository] = row.version, latest_ms(change) if change else 0
            if change and not skipped:
                checked = replace(checked, warning=history.period.clock_warning(at_ms, change))
            yield checked

    def _take_lists(self, oids: Mapping[RefName, Oid], read: ReadBlobs) -> Iterable[RefName]:
        """Returns the tags of the lists whose blobs are missing."""
        missing: DiskMap[Oid, bool] = DiskMap(bool)

        def read_entries(some: Collection[Oid]) -> Mapping[Oid, bytes]:
            blobs = read(some)
            missing.update((oid, True) for oid in some if oid not in blobs)
            return blobs

        def below(*prefixes: str) -> Iterator[tuple[RefName, Oid]]:
            existing = ((tag, oid) for tag, oid in oids.items() if oid != ZERO_OID)
            return ((tag, oid) for tag, oid in existing if tag.startswith(prefixes))

        self.lists = lists_of(below(*LIST_PREFIXES), read_entries)
        owners = ((tag.removeprefix(OWNER_PREFIX), oid) for tag, oid in below(OWNER_PREFIX))
        self.renames = renames_of(owners, read)
        return (tag for tag, oid in below(*LIST_PREFIXES) if oid in missing) if missing else ()

    def _trust_nodes_in(self, change: Change, read: ReadBlobs) -> None:
        for update in list_updates(change):
            if update.ref == NODES_TAG:
                blob = read({update.new: change.position.version}).get(update.new)
                if blob:
                    self.trust(decode_nodes(blob))
                elif not update.deletes:
                    self.unreadable[NODES_TAG] = change.position.version

    def _skip(
        self, history: AuditedHistory, repository: str, span: range, read: ReadBlobs | None = None
    ) -> None:
        """Checks only the handovers among these versions. They are found by bisection, since each
        certificate names its voters. With ``read``, also learns the keys of the new voters."""

        def has_other_voters(version: int) -> bool:
            believed = {each.digest for each in self._believed(repository)}
            return _voters_at(history, repository, version) not in believed

        while span and has_other_voters(span.stop):
            last = span.start + bisect_left(span[1:], True, key=has_other_voters)
            if read:
                self._trust_last_nodes(history, range(span.start, last), read)
            change = self._proven(history, repository, last)
            if not (change and change.handover):
                return
            span = range(last + 1, span.stop)

    def _trust_last_nodes(self, history: AuditedHistory, span: range, read: ReadBlobs) -> None:
        """Searches backward for a change to the list of nodes. It usually caused the handover."""
        while span:
            rows = history.rows(ACCESS, [span[-inspection.PAGE :]])
            for row in reversed([row for row in rows if f'"{NODES_TAG}"' in row.change]):
                change = self._check(history, row).change
                if change and change.value:
                    self._trust_nodes_in(change, read)
                    return
            span = span[: -inspection.PAGE]

    def _proven(self, history: AuditedHistory, repository: str, version: int) -> Change | None:
        row = history.at(repository, version)
        return self._check(history, row).change if row else None

    def _check(self, history: AuditedHistory, row: inspection.ChangeRow) -> Checked:
        _, repository, version, text, certificate = row
        try:
            change = read_change(text)
            flaw = self._flaw(history, repository, version, change, certificate)
        except JournalRefused:
            return Checked(repository, version, None, "it cannot be read")
        if change.handover and not flaw:
            self._handed_to[repository] = change.handover.new
        return Checked(repository, version, None if flaw else change, flaw)

    def _believed(self, repository: str) -> Sequence[VoterSet]:
        listing = self.lists.get(repository)
        in_force = self._handed_to.get(repository, listing.voters if listing else None)
        return [in_force] if in_force else self._founders

    def _flaw(
        self,
        history: AuditedHistory,
        repository: str,
        version: int,
        change: Change,
        certificate: str | None,
    ) -> str:
        """Checks the change against the nodes' signatures.
        Returns why the check failed, or an empty string on success."""
        if (change.repository, change.position.version) != (repository, version):
            return "it is stored under the wrong repository or version"
        believed = self._believed(repository)
        if certificate is not None:
            return self._unproven(change.position, repository, certificate, believed)
        return self._unproven_by_later(history, change, believed)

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
        self, history: AuditedHistory, change: Change, believed: Sequence[VoterSet]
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
            row = history.at(change.repository, version)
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


def gaps(history: AuditedHistory) -> Iterator[Checked]:
    """Yields the repositories with missing changes.
    The changes in a damaged block of old history count as missing."""
    if history.is_restoring:
        flaw = "this node is rejoining, so it may lack changes and whole repositories"
        yield Checked(ACCESS, history.journal.read(inspection.newest_version, ACCESS), None, flaw)
    for repository, version, missing, expected in history.gaps():
        scope = "" if history.covers(repository) else " around that time"
        flaw = f"{missing} of its {expected} changes{scope} are missing"
        if not history.journal.read(inspection.newest_version, repository):
            flaw += ", because it left this node during the audit"
        yield Checked(repository, version, None, flaw)


def _voters_at(history: AuditedHistory, repository: str, version: int) -> str:
    """Returns the unverified digest of the voters that decided a version, or an empty string.
    If the change has no certificate, or is missing, the following changes tell."""
    spans = [range(version, version + 1), range(version + 1, HIGHEST)]
    for row in history.rows(repository, spans):
        with suppress(JournalRefused):
            if row.certificate:
                return read_certificate(row.certificate).voters
            if handover := read_change(row.change).handover:
                return handover.old.digest
    return ""

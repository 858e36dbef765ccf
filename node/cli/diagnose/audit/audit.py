"""Lists who wrote what, when and from which node, together with all changes of rights and the
current rights.

It reads a node's disk, so it needs neither the cluster nor a majority, and no running node can
falsify the answer.
"""

import tempfile
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from itertools import batched, chain, islice
from pathlib import Path

from node.cli.client.disk_lists import ReadBlobs
from node.cli.client.disk_map import disk_set
from node.cli.client.progress import Reporter
from node.cli.diagnose.audit.cluster import (
    elsewhere,
    is_readable,
    list_blobs,
    list_updates,
    owner_names,
    selection,
    settings_changed,
)
from node.cli.diagnose.audit.coverage import Coverage
from node.cli.diagnose.audit.former import ReadFile, former_changes
from node.cli.diagnose.audit.governing import Governing, governing
from node.cli.diagnose.audit.history import AuditedHistory
from node.cli.diagnose.audit.lines import Line, Writer
from node.cli.diagnose.audit.proof import Checked, Proofs, gaps
from node.cli.diagnose.audit.rights import Rights
from node.cli.diagnose.journals import JournalReader
from node.cluster.housekeeping.gc_roots import root_of
from node.common.period import ALWAYS, Period
from node.config import Config
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import ZERO_OID, Oid
from node.records.access.descriptions import words
from node.records.access.log import (
    RecordChange,
    Selection,
    blobs_of,
    changes_of,
    concerns,
    holder_of,
)
from node.records.access.records import ACCESS_REPOSITORY, for_logs
from node.records.catalog.former_history import Block
from node.records.catalog.nodes import NodeList
from node.records.catalog.repositories import Event, Lists
from node.storage.archived_records import archived_blobs
from node.storage.git.process import Git, GitLimits
from node.storage.git.read.blobs import read_blobs
from node.storage.threads import Threads

PAGE = 256
"""How many changes are batched together, so that one git process reads all their access records."""
LONG_HISTORY = 10_000
"""From this many changes on, an audit takes long enough to suggest ``--quick``."""
WRITE_OUT_S = 10.0
"""How long the audit waits for a running node to write its newest records to git's files."""


@dataclass(frozen=True, slots=True)
class AuditFilter:
    """Selects the changes to show. The others are verified too."""

    period: Period = ALWAYS
    quick: bool = False
    """Whether the changes outside the period are left unread."""
    account: str = ""
    """Selects the changes made by this account or to this account."""
    accounts: tuple[str, ...] = ()
    """All names of that account."""
    repository: str = ""
    """Selects the changes to this repository, including changes to its permissions."""
    selected: Selection = Selection()  # noqa: RUF009
    governing: Governing | None = None

    def request(self, change: Change, request: Request) -> bool:
        mine = not self.account or holder_of(request.actor) in self.accounts
        return (
            request.at_ms in self.period
            and mine
            and (not self.repository or change.repository in self.selected.ids)
        )

    def record(self, change: RecordChange) -> bool:
        mine = not self.account or concerns(change, *self.accounts)
        named = self.repository in ("", ACCESS_REPOSITORY.key, change.name)
        governs = self.governing is not None and self.governing.has(change)
        about = named or self.selected.has(change) or governs
        return change.at_ms in self.period and mine and about


def proofs_for(
    config: Config, nodes: NodeList | None, earlier: Sequence[Sequence[str]], reporter: Reporter
) -> Proofs:
    """Builds the verifier. ``nodes`` may be forged, so it is used only if the configuration does
    not identify the founders."""
    if nodes and config.existing_cluster:
        reporter.warning(
            f"{config.me} has existing_cluster set, "
            "so the founders and keys in its nodes.json are trusted too"
        )
        proofs = Proofs(config, earlier)
        proofs.trust(nodes)
        return proofs
    if nodes and len(nodes.founders) > 1 and set(nodes.founders) < set(config.voters.nodes):
        reporter.warning(f"according to nodes.json, the founders were {', '.join(nodes.founders)}")
        return Proofs(config, (*earlier, nodes.founders))
    return Proofs(config, earlier)


def write(
    journal: JournalReader,
    proofs: Proofs,
    read: ReadBlobs,
    wanted: AuditFilter,
    writer: Writer,
    disk: Line,
    reporter: Reporter,
    read_file: ReadFile = lambda _: None,
) -> int:
    """Writes the audit, and returns the number of entries that failed verification.
    ``read_file`` reads the former history of a restored cluster."""
    rights = Rights()
    history = AuditedHistory(journal, wanted.period if wanted.quick else ALWAYS)
    if history.period != wanted.period and history.total >= LONG_HISTORY:
        reporter.progress(
            f"verifying all {history.total:,} changes; to skip other times, add --quick"
        )
    unreadable = _read_access(history, proofs, rights, read, reporter)
    dates_tokens = history.covers(ACCESS_REPOSITORY.key)
    coverage = Coverage(history.total, history.total - history.selected)
    wanted = replace(wanted, accounts=owner_names(proofs.renames, wanted.account))
    wanted = replace(wanted, selected=selection(proofs.lists, proofs.renames, wanted.repository))
    if wanted.repository:
        found = governing(history, read, proofs.renames, wanted.selected)
        wanted = replace(wanted, governing=found)
    if former := wanted.accounts[1:]:
        reporter.warning(
            f"{wanted.accounts[0]} was renamed: "
            f"the audit includes its former names ({', '.join(former)})"
        )
    ids = wanted.selected.ids
    absent = disk_set(
        each for each in elsewhere(journal, proofs.lists) if not ids or each in ids
    ).keys()
    for line in _former_lines(proofs.lists, read_file, wanted):
        coverage.failed += bool(line["problem"])
        writer.line(line)
    unlisted = (_unreadable(tag, version) for tag, version in proofs.unreadable.items())
    rows = chain(proofs.changes(history), gaps(history), unreadable, unlisted)
    for page in batched(rows, PAGE, strict=False):
        records = [row.change for row in page if row.change and _changes_rights(row.change)]
        versions = {
            oid: change.position.version
            for change in records
            for oid in blobs_of(change) | list_blobs(change)
        }
        blobs = read(versions) if versions else {}
        for row in page:
            coverage.count(row)
            if row.change is None:
                writer.line(_flawed(row))
            elif _changes_rights(row.change):
                changes = list(changes_of(row.change, blobs))
                if dates_tokens:
                    rights.date_tokens(changes)
                coverage.failed += sum(1 for change in changes if change.problem)
                for change in changes:
                    if change.problem or wanted.record(change):
                        writer.line(_of_record(change))
                for line in _of_cluster(row.change, blobs, wanted):
                    writer.line(line)
                for tag in _lost_lists(row.change, blobs):
                    coverage.failed += 1
                    writer.line(_flawed(_unreadable(tag, row.version)))
            else:
                for line in _of_change(row.change, proofs.lists.name_of(row.repository), wanted):
                    writer.line(line)
    writer.end(
        rights.accounts(),
        rights.tokens(time.time_ns() // 1_000_000),
        {**disk, "elsewhere": absent} if absent else disk,
        asdict(coverage),
    )
    coverage.tell(disk["node"], reporter)
    if count := len(absent):
        some = ", ".join(map(proofs.lists.name_of, islice(absent, 3))) + (
            f" and {count - 3:,} more" if count > 3 else ""
        )
        reporter.warning(
            f"{disk['node']} does not store {some}: audit other nodes too; see: "
            "gitquorum repo where"
        )
    return coverage.failed


def _former_lines(lists: Lists, read_file: ReadFile, wanted: AuditFilter) -> Iterator[Line]:
    """A signed change of this cluster names the checksums of its former history. That proves what
    was restored, but not who had written it."""
    ids = set(wanted.selected.ids)
    owners = {each.partition("/")[0] for each in ids}
    governs = Governing(owners, is_whole=False) if wanted.repository else None
    wanted = replace(wanted, selected=wanted.selected._replace(ids=ids), governing=governs)

    def is_wanted(block: Block) -> bool:
        if block.name.lower() in ids:
            ids.add(block.repository)  # the access records follow, and name it by its ID
        is_selected = not wanted.repository or block.repository in (*ids, ACCESS_REPOSITORY.key)
        period = wanted.period
        return (
            is_selected and block.since_ms < period.until_ms and block.until_ms >= period.since_ms
        )

    for cluster_id, found in former_changes(lists, read_file, is_wanted):
        if isinstance(found, Checked):
            lines: Iterable[Line] = [_flawed(found)]
        elif _changes_rights(found.change):
            changes = changes_of(found.change, found.blobs)
            records = [_of_record(each) for each in changes if each.problem or wanted.record(each)]
            lines = chain(records, _of_cluster(found.change, found.blobs, wanted))
        else:
            lines = _of_change(found.change, found.name, wanted)
        yield from ({**line, "former": cluster_id} for line in lines)


def _read_access(
    history: AuditedHistory, proofs: Proofs, rights: Rights, read: ReadBlobs, reporter: Reporter
) -> list[Checked]:
    """Gives ``proofs`` the lists, and ``rights`` the present records.
    Returns a flaw for each unreadable record."""
    access = ACCESS_REPOSITORY.key
    present = None if history.covers(access) else proofs.read_present(history, read)
    if present is None and not history.covers(access):
        reporter.warning(
            f"the newest change of {access} does not prove the present rights, "
            "so all of its history is verified"
        )
        history.cover(access)
    present = present or proofs.read_lists(history, read)
    missing = rights.load(present.tags, present.reading(read))
    return [_unreadable(tag, present.version) for tag in missing]


def _lost_lists(change: Change, blobs: Mapping[Oid, bytes]) -> list[str]:
    """Returns the tags of the lists and cluster records of which this change cannot be shown."""
    return [update.ref for update in list_updates(change) if not is_readable(update, blobs)]


def _unreadable(tag: str, version: int) -> Checked:
    flaw = f"the record {tag} cannot be read on this node"
    return Checked(ACCESS_REPOSITORY.key, version, None, flaw)


def _changes_rights(change: Change) -> bool:
    """Ignores changes without a ``value``.
    They date from release c5eb477, where anyone could create ``gitquorum/access``."""
    return (
        change.repository == ACCESS_REPOSITORY.key
        and change.kind is ChangeKind.UPDATE
        and bool(change.value)
    )


def _of_cluster(change: Change, blobs: Mapping[Oid, bytes], wanted: AuditFilter) -> Iterator[Line]:
    for request in change.requests:
        common = _line(
            request.at_ms, request.actor, request.node, change.repository, change.position.version
        )
        for update in request.updates if wanted.request(change, request) else ():
            yield from (
                {**common, "what": what, "change": how}
                for what, how in settings_changed(update, blobs)
            )


def _of_change(change: Change, name: str, wanted: AuditFilter) -> Iterator[Line]:
    for request in change.requests:
        if wanted.request(change, request):
            for line in _of_request(change, request):
                yield line if name.lower() == change.repository else {**line, "name": name}


def _of_request(change: Change, request: Request) -> Iterator[Line]:
    common = _line(
        request.at_ms, request.actor, request.node, change.repository, change.position.version
    )
    for what, how in _effects(change, request):
        yield {**common, "what": what, "change": how}


def _effects(change: Change, request: Request) -> Iterator[tuple[str, str]]:
    """Yields what the request has changed, and how."""
    if change.kind is ChangeKind.PACK:
        yield "packs", f"{len(request.replaces)} joined"
    elif change.kind is ChangeKind.MARK:
        yield "packs", f"marked for a sweep that keeps version {request.keeps_from} and later"
    elif change.kind is ChangeKind.SWEEP:
        yield "packs", f"{len(request.replaces)} swept"
    elif handover := request.handover:
        yield "voters", f"{' '.join(handover.old.nodes)} → {' '.join(handover.new.nodes)}"
    elif request.label:
        event = Event.of(request.label.text)
        names = dict.fromkeys((event.previous, event.name))
        yield "repository", f"{event.action}: {' → '.join(names)}"
    elif lfs := request.lfs:
        yield from ((f"file {file.sha256}", f"{file.size_bytes} bytes") for file in lfs.adds)
        is_archive = change.repository == ACCESS_REPOSITORY.key
        how = "dropped: the loss of this archive was accepted" if is_archive else "dropped"
        yield from ((f"file {name}", how) for name in lfs.drops)
        lock = lfs.locks or lfs.unlocks
        if lock:
            how = "locked" if lfs.locks else f"unlocked; it was {lock.holder}'s"
            yield f"lock {lock.path}", how
    elif change.kind is not ChangeKind.UPDATE:
        created = f"created as a fork of {request.parent}" if request.parent else "created"
        yield "repository", created if change.kind is ChangeKind.CREATE else "deleted"
    elif request.head is not None:
        yield "HEAD", request.head
    elif request.packs and not request.updates:
        root = root_of(request)
        yield f"object {root}" if root else "objects", "stored without a ref"
    for update in request.updates:
        old, new = ("none" if oid == ZERO_OID else oid for oid in (update.old, update.new))
        yield update.ref, f"{old} → {new}"


def _of_record(change: RecordChange) -> Line:
    """Describes a change to a record, both in words and in machine-readable form.
    Secrets are omitted."""
    before, after = (
        None if record is None else for_logs(record, hashes=True)
        for record in (change.before, change.after)
    )
    common = _line(change.at_ms, change.actor, change.node, ACCESS_REPOSITORY.key, change.version)
    # A changed hash reveals a replaced secret.
    said = "" if change.problem else "; ".join(words(before, after))
    before, after = (
        None if record is None else for_logs(record) for record in (change.before, change.after)
    )
    return {
        **common,
        "what": change.name,
        "change": said,
        "problem": change.problem,
        "before": before,
        "after": after,
    }


def _flawed(row: Checked) -> Line:
    return {
        **_line(None, "", "", row.repository, row.version),
        "what": "",
        "change": "",
        "problem": row.flaw,
    }


def _line(
    at_ms: int | None, who: str, node: str, repository: str, version: int
) -> dict[str, object]:
    if at_ms is None:
        at = ""
    else:
        at = datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="milliseconds")
    return {
        "time": at,
        "who": who,
        "node": node,
        "repository": repository,
        "version": version,
        "problem": "",
    }


@contextmanager
def records_of(data: Path) -> Iterator[ReadBlobs]:
    """Reads access records from the node's copy of ``gitquorum/access``.
    Archived ones are found only if the IDs are given with their versions (``archive.Wanted``)."""
    threads = Threads(1)
    with tempfile.TemporaryDirectory(prefix="gitquorum-git-") as nowhere:
        git = Git(Path(nowhere), GitLimits(), threads)
        folder = data / ACCESS_REPOSITORY.owner / f"{ACCESS_REPOSITORY.name}.git"

        def read(oids: Collection[Oid]) -> Mapping[Oid, bytes]:
            found = read_blobs(git, folder, oids) if folder.is_dir() else {}
            versions = oids if isinstance(oids, Mapping) else {}
            collected = {oid: version for oid, version in versions.items() if oid not in found}
            return {**found, **archived_blobs(git, data, collected)}

        try:
            yield read
        finally:
            threads.close()


def patiently(read: ReadBlobs) -> ReadBlobs:
    """Waits for missing records. After one wait in vain, the node is not waited for again."""
    is_waiting = True

    def read_all(oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        nonlocal is_waiting
        give_up_at = time.monotonic() + WRITE_OUT_S
        blobs = read(oids)
        while is_waiting and any(oid not in blobs for oid in oids):
            time.sleep(WRITE_OUT_S / 50)
            blobs = read(oids)
            is_waiting = time.monotonic() < give_up_at
        return blobs

    return read_all

"""Finds what would be lost if the cluster continued with only the reachable nodes. Changes nothing.

The command queries the reachable nodes. For an unreachable node whose disk is on this machine, it
reads a copy of the journal. Each repository would continue from the highest committed version on a
reachable node. The command lists every ref on an unreachable node's disk that is newer than that
version or conflicts with it.

Such a disk may contain a change that was accepted but not marked as committed. A lost coordinator
may have acknowledged that change, so it is listed as undecided. The command cannot read disks on
other machines, and it learns little from an incomplete journal (rejoining, new, or partly missing).
It cannot list pushes that were stored only on those nodes. It uses each repository's voters to
report whether such pushes may exist.

Replica positions are read first, page by page, into temporary files. Refs are read only for
repositories that would lose data.
"""

import json
import sqlite3
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from node.cli.client.copies import TIMEOUT_S, all_copies
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError
from node.cli.client.rest import Connection, NodeSilent, at_once, authorization
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.journals import copied
from node.common.ports.errors import StorageError
from node.common.ports.journal import Loaded
from node.protocol.model.change import LFS, MAINTENANCE, Change, ChangeKind
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet, majority
from node.protocol.model.refs import RefTable
from node.protocol.recovery.epochs import MemberState
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.references import reference
from node.service.repositories.snapshot_reports import Copy
from node.storage.journal.integrity.verify import keys
from node.storage.journal.reads import load
from node.storage.journal.tables import unrestored
from node.storage.journal.tables.epochs import read_member_record
from node.storage.journal.tables.rows import RegisterRow
from node.storage.journal.tables.stored_list import StoredList
from node.storage.journal.tables.values import read_refs

PAGE = 1000
SHOWN_MAX = 20


@dataclass(slots=True)
class Holding:
    """One node's copy of one repository."""

    version: int
    digest: str
    refs: dict[str, str] | None = None
    """The refs, which are loaded only when needed."""
    in_doubt: bool = False
    accepted: tuple[tuple[str, str | None], ...] = ()
    """The refs and new values in the undecided change.
    Creating or deleting the repository is listed as ``repository``."""
    voters: VoterSet | None = None
    next_voters: VoterSet | None = None
    """The new voters of a handover that is still undecided."""


@dataclass(slots=True)
class Source:
    """The data read from one node.
    ``how`` names its origin: ``answers`` (the running node), ``disk`` or ``nothing``."""

    id: str
    how: str
    problem: str = ""
    holds: MutableMapping[str, Holding] = field(default_factory=lambda: DiskMap(Holding))
    forgot: str = ""
    """Explains why the node's journal has lost data. It is empty if the journal is complete."""
    copies: MutableMapping[str, Copy] = field(default_factory=lambda: DiskMap(Copy))
    """The cluster's list of repositories, by id.
    It is empty if the node does not answer, or has no complete list yet."""
    unrestored: MutableMapping[str, bool] = field(default_factory=disk_set)
    """The repositories whose state this node may have lost (P6)."""


def possible_loss(nodes: Sequence[ClusterNode]) -> tuple[dict[str, Any], list[Source]]:
    """Returns the report, and what was read from each node."""
    sources = at_once(_source, nodes)
    listed = max(sources, key=_list_version).copies
    names = disk_set(chain(listed, *(source.holds for source in sources)))
    # ``repo recover --accept-loss`` has already accepted the loss of abandoned repositories.
    for name, each in listed.items():
        if each.state == "abandoned" or (
            each.state in ("erasing", "erased") and not _at_risk(name, sources)
        ):
            del names[name]
    _add_refs(nodes, sources, names)
    known = [source for source in sources if source.how != "nothing" and not source.forgot]

    def row_of(name: str) -> dict[str, Any]:
        row = _repository(name, sources) | {"id": name, "reference": name}
        if name in listed:
            entry = listed[name]
            row["repo_id"] = entry.name.lower()
            row["reference"] = reference(name, entry.name.lower(), entry.state)
        row["certain"] = _certain(name, sources, known)
        return row

    rows = map(row_of, names)
    repositories = DiskMap(dict[str, Any], ((row["id"], row) for row in rows)).values()
    # If no repository list is available, the unreadable nodes may store repositories that no other
    # node knows.
    sizes = (
        len(held.voters.nodes)
        for source in sources
        for held in source.holds.values()
        if held.voters
    )
    all_seen = bool(listed) or len(nodes) - len(known) < majority(min(sizes, default=len(nodes)))
    certain = all_seen and all(repository["certain"] for repository in repositories)
    result = {
        "nodes": [
            {"id": s.id, "source": s.how, "problem": s.problem, "repositories": len(s.holds)}
            for s in map(_with_loss_as_problem, sources)
        ],
        "certain": certain,
        "lost": any(repository["lost"] for repository in repositories),
        "undecided": any(repository["undecided"] for repository in repositories),
        "repositories": repositories,
    }
    return result, sources


def _list_version(source: Source) -> int:
    return source.copies[ACCESS_REPOSITORY.key].position.version if source.copies else -1


def _certain(name: str, sources: list[Source], known: list[Source]) -> bool:
    """Whether every possible majority of the repository's newest voters includes a node whose data
    is known."""
    held = [source.holds[name] for source in sources if name in source.holds]
    sets = [
        *(source.copies[name].voters for source in sources if name in source.copies),
        *(each.voters for each in held),
    ]
    newest = max(
        filter(None, sets),
        key=lambda voters: voters.number,
        default=VoterSet.of(NodeId(s.id) for s in sources),
    )
    possible = [
        newest,
        *(each.next_voters for each in held if each.next_voters and each.voters == newest),
    ]
    witnesses = {source.id for source in known if name not in source.unrestored}
    return all(len(witnesses.intersection(voters.nodes)) >= voters.blocking for voters in possible)


def _source(node: ClusterNode) -> Source:
    try:
        source = Source(node.id, "answers")
        for each in all_copies(node.url):
            source.copies[each.id] = each
            if each.unrestored:
                source.unrestored[each.id] = True
            elif each.position.version:
                source.holds[each.id] = Holding(each.position.version, each.position.digest)
        return source
    except (NodeSilent, CommandError) as error:
        said = str(error)
    try:
        holds, forgot = _read(node)
        return Source(node.id, "disk", said, holds, forgot)
    except (OSError, StorageError, sqlite3.Error) as error:
        return Source(node.id, "nothing", f"{said}; its disk: {error}")


def _add_refs(nodes: Sequence[ClusterNode], sources: list[Source], names: Iterable[str]) -> None:
    """Loads the refs that ``_repository`` compares.
    Raises ``CommandError`` if a node is now unreadable or has changed."""
    compared = disk_set(name for name in names if _at_risk(name, sources))
    lists: dict[str, Mapping[str, str]] = {}
    for node, source in zip(nodes, sources, strict=True):
        holdings = ((name, source.holds.get(name)) for name in compared)
        wanted = disk_set(name for name, held in holdings if held and held.refs is None)
        read = _stored_refs if source.how == "answers" else _read_refs
        try:
            for name, refs in read(node, wanted) if wanted else ():
                if name == ACCESS_REPOSITORY.key:
                    lists[source.id] = refs
                else:
                    source.holds[name.lower()] = replace(
                        source.holds[name.lower()], refs=dict(refs.items())
                    )
        except (NodeSilent, OSError, StorageError, sqlite3.Error) as error:
            raise CommandError(
                f"{node.id} changed while it was being read: {error}; run the command again"
            ) from error
    _add_differing_refs(sources, lists)


def _add_differing_refs(sources: list[Source], lists: Mapping[str, Mapping[str, str]]) -> None:
    """Loads the refs of ``gitquorum/access``, but only those that will appear in the report.
    ``lists`` maps each node to all its refs in that repository. These refs include the repository
    list."""
    held = {
        source.id: source.holds[ACCESS_REPOSITORY.key] for source in sources if source.id in lists
    }
    kept = _kept(ACCESS_REPOSITORY.key, sources)
    answering = (source.id for source in sources if source.how == "answers" and source.id in lists)
    stays = next((lists[node] for node in answering if held[node] == kept), {})
    reported = {ref for there in held.values() for ref, _ in there.accepted}
    for refs in (lists[node] for node, there in held.items() if _is_beyond(there, kept)):
        reported.update(
            ref
            for one, other in ((refs, stays), (stays, refs))
            for ref, oid in one.items()
            if other.get(ref) != oid
        )
    for source in (source for source in sources if source.id in lists):
        refs = lists[source.id]
        source.holds[ACCESS_REPOSITORY.key] = replace(
            held[source.id], refs={ref: refs[ref] for ref in reported if ref in refs}
        )


def _stored_refs(
    node: ClusterNode, names: Iterable[str]
) -> Iterator[tuple[str, Mapping[str, str]]]:
    with closing(Connection(node.url, TIMEOUT_S)) as connection:
        for each in names:
            yield each, DiskMap(str, _received_refs(connection, node, each))


def _received_refs(
    connection: Connection, node: ClusterNode, repository: str
) -> Iterator[tuple[str, str]]:
    """Streams the refs from one JSON object. No key-value pair of that object spans two lines."""
    with connection.request("GET", f"/-/copies/{repository}", authorization(node.url)) as response:
        if response.status != 200:
            raise CommandError(f"{repository} on {node.id}: {response.answer().reason}")
        for line in response.lines():
            if not line.endswith((b"\n", b"}")):
                break
            yield from json.loads(b"{%b}" % line.strip(b"{},\n")).items()
            if line.endswith(b"}"):
                return
    raise NodeSilent(f"the refs of {repository} arrived incomplete", sent=True)


def _read_refs(node: ClusterNode, names: Iterable[str]) -> Iterator[tuple[str, Mapping[str, str]]]:
    with copied(node.data) as db:
        for name in names:
            refs = _load(db, RepoId(name), node).register.refs
            yield name, DiskMap(str, ((str(ref), str(value.oid)) for ref, value in refs.items()))


def _load(db: sqlite3.Connection, repository: RepoId, node: ClusterNode) -> Loaded:
    """Loads a repository from the journal.
    Like a running node, it leaves a long repository list on disk (N7)."""

    def refs(db: sqlite3.Connection, row: RegisterRow) -> RefTable:
        rows = StoredList(db, lambda _: None)
        if repository == ACCESS_REPOSITORY.key:
            stored = rows.refs(db, row, rows.now, lambda _: None)
        else:
            stored = None
        return read_refs(db, row) if stored is None else stored

    return load(db, repository, VoterSet.of([NodeId(node.id)]), refs)


def _with_loss_as_problem(source: Source) -> Source:
    return replace(source, problem="; ".join(filter(None, (source.problem, source.forgot))))


def _read(node: ClusterNode) -> tuple[MutableMapping[str, Holding], str]:
    """Verifies and reads a copy of the node's journal.
    Returns the node's replicas, and the reason if data may be missing."""
    holds: DiskMap[str, Holding] = DiskMap(Holding)
    with copied(node.data) as db:
        record = read_member_record(db)
        if record.state is MemberState.MEMBER:
            forgot = ""
        else:
            forgot = f"it has lost its earlier data: {record.reason or 'it is new'}"
        left = unrestored.count(db)
        if left:
            forgot = forgot or f"it has not restored {left:,} of its repositories"
        after = ""
        while page := keys(db, after, PAGE):
            after = page[-1]
            for name in page:
                loaded = _load(db, name, node)
                position = loaded.register.position
                doubt = loaded.record.in_doubt
                if position.version or doubt is not None:
                    moved = _moved(doubt) if doubt is not None else ()
                    held = Holding(
                        position.version, position.digest, None, doubt is not None, moved
                    )
                    held.voters = loaded.register.voters if position.version else None
                    held.next_voters = doubt.handover.new if doubt and doubt.handover else None
                    holds[name] = held
    return holds, forgot


def _moved(change: Change) -> tuple[tuple[str, str | None], ...]:
    if change.kind in MAINTENANCE | LFS:
        return ()
    if change.kind is not ChangeKind.UPDATE:
        return (("repository", change.name or None),)
    updates = [update for request in change.requests for update in request.updates]
    if not updates:
        return (("HEAD", None),)
    return tuple((str(each.ref), None if each.deletes else str(each.new)) for each in updates)


def _kept(name: str, sources: list[Source]) -> Holding | None:
    """Returns the copy that the cluster would continue from."""
    answering = [
        source.holds[name] for source in sources if source.how == "answers" and name in source.holds
    ]
    return max(answering, key=lambda holding: holding.version, default=None)


def _is_beyond(there: Holding, kept: Holding | None) -> bool:
    return kept is None or (
        there.version >= kept.version
        and (there.version, there.digest) != (kept.version, kept.digest)
    )


def _at_risk(name: str, sources: list[Source]) -> bool:
    kept = _kept(name, sources)
    held = (source.holds[name] for source in sources if name in source.holds)
    return any(there.accepted or _is_beyond(there, kept) for there in held)


def _repository(name: str, sources: list[Source]) -> dict[str, Any]:
    """Returns the version that the cluster would continue from, and the data on other nodes that
    would be lost."""
    held = {source.id: source.holds[name] for source in sources if name in source.holds}
    kept = _kept(name, sources)
    stays = (kept.refs or {}) if kept else {}

    lost: list[dict[str, str | None]] = []
    for node, beyond in held.items():
        if _is_beyond(beyond, kept):
            assert beyond.refs is not None, "see _add_refs"
            moved = [
                (ref, oid) for ref, oid in sorted(beyond.refs.items()) if stays.get(ref) != oid
            ]
            deleted = [(ref, None) for ref in sorted(stays) if ref not in beyond.refs]
            lost += [
                {"node_id": node, "ref": ref, "oid": oid, "kept": stays.get(ref)}
                for ref, oid in (*moved, *deleted)
            ]

    undecided = []
    for source in sources:
        there = held.get(source.id)
        if source.how != "disk" or there is None:
            continue
        if kept is None or kept.version <= there.version:
            undecided += [
                {"node_id": source.id, "ref": ref, "oid": oid, "kept": stays.get(ref)}
                for ref, oid in there.accepted
            ]

    return {
        "repo_id": name,
        "version": kept.version if kept else None,
        "digest": kept.digest if kept else None,
        "replicas": [
            {"node_id": source.id, "source": source.how, **_position(held.get(source.id))}
            for source in sources
            if source.how != "nothing"
        ],
        "lost": lost,
        "undecided": undecided,
    }


def _position(holding: Holding | None) -> dict[str, Any]:
    if holding is None:
        return {"version": None, "digest": None, "in_doubt": False}
    return {"version": holding.version, "digest": holding.digest, "in_doubt": holding.in_doubt}

"""Pages for a repository's changes and replicas, and for one push and its votes.
Visibility follows the REST API's rules."""

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from itertools import groupby
from typing import Any
from urllib.parse import urlencode

from api.freshness import VERSION_MAX
from api.rest.transactions import base_of, find, is_at_outpost, state_of
from api.web.page_request import NotFound, Page, PageRequest
from node.access.records import ACCESS_REPOSITORY
from node.access.rules import CLUSTER, Right
from node.common import timeline
from node.ports.errors import ReadUnavailable, RepositoryAbsent
from node.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import Base
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import ChangeKind, RefUpdate
from node.protocol.model.ids import ZERO_OID, TxnId
from node.protocol.model.metadata_refs import metadata_written
from node.protocol.model.names import BadIdentifier, RepositoryName, check_txn_id
from node.service.cluster.overview import Push
from node.service.read.reads import Consistency
from node.workers.links import Links

CHANGES_SHOWN = 30
SEARCHED_MAX = 1000
ROWS_MAX = 136
"""No more changes are listed after this many rows.
A change is never split, and may add up to 64 rows, one per push."""
REFS_SHOWN = 100


async def of_repository(req: PageRequest) -> Page:
    """Lists a repository's pushes. The query parameter ``until`` is the newest version to show."""
    register = req.register
    admin = req.may(Right.ADMIN, CLUSTER)
    newest = register.position.version
    floor = 0 if admin else register.deleted_at_version
    until = req.number("until", 0, newest) or newest

    pushes: list[Push] = []
    others = defaultdict[TxnId, set[str]](set)
    older = 0
    for first, *merged in reversed(await _listed(req, until, admin)):
        if len(pushes) >= ROWS_MAX:
            break
        change = first.change
        older = change.base.version
        if change.kind is not ChangeKind.UPLOAD:
            pushes += (Push.of(str(req.name), change, each) for each in reversed(change.requests))
        elif not pushes or pushes[-1].kind is not ChangeKind.UPLOAD:
            # Consecutive uploads share one row.
            pushes.append(Push.of(str(req.name), change, change.requests[-1]))

        # A row that stands for several writes names all their authors.
        row = pushes[-1]
        unlisted = [first] if change.kind is ChangeKind.UPLOAD else merged
        actors = {each.actor for entry in unlisted for each in entry.change.requests}
        others[row.txn] |= actors - {row.actor}

    copies = await req.service.inspector.replicas(req.name)
    values: dict[str, Any] = {
        "pushes": pushes,
        "others": others,
        "copies": copies,
        "restore_link": partial(_restore_link, req),
        "newer": until < newest,
        "older": older if older > floor else 0,
    }
    return req.page("pushes.html", "Pushes", tab="pushes", **values)


def _restore_link(req: PageRequest, push: Push, update: RefUpdate) -> str:
    """Returns a link that undoes the update, if the viewer may push and the ref is not already back
    at its old value."""
    register = req.register
    current = register.refs.get(update.ref)
    if update.old == ZERO_OID or (current and current.oid == update.old):
        return ""
    if (push.version or 0) <= register.deleted_at_version:
        return ""
    archived = req.service.access.state.repository(register.repository).archived
    if archived or register.repository == ACCESS_REPOSITORY.key:
        return ""
    if not req.may(Right.WRITE, register.repository):
        return ""
    return f"{req.links('restore')}?{urlencode({'ref': update.ref, 'to': update.old})}"


async def _listed(req: PageRequest, until: int, admin: bool) -> Sequence[Sequence[HistoryEntry]]:
    """Like ``_entries``, but groups consecutive status or release changes.
    Reads older history to find more pushes."""

    def run_of(entry: HistoryEntry) -> object:
        kinds = set(map(metadata_written, entry.change.requests))
        return entry.change.base if "" in kinds else kinds

    found = await _entries(req, until, admin)
    entries = found
    while True:
        listed = [list(run) for _, run in groupby(entries, run_of)]
        none_merged = len(listed) == len(entries)
        is_enough = len(listed) >= CHANGES_SHOWN or len(entries) >= SEARCHED_MAX
        if not found or none_merged or is_enough:
            return listed
        found = await _entries(req, entries[0].change.base.version, admin)
        entries = [*found, *entries]


async def _entries(req: PageRequest, until: int, admin: bool) -> Sequence[HistoryEntry]:
    """Returns the latest history entries up to version ``until``.
    If reading them takes several calls, keeps the last batch."""
    since = max(0, until - CHANGES_SHOWN)
    entries: Sequence[HistoryEntry] = ()
    while since < until:
        found = await req.service.inspector.history(req.name, since, until - since, earlier=admin)
        if not found:
            break
        entries = [each for each in found if each.change.base.version < until]
        since = found[-1].change.base.version + 1
    return entries


async def one(req: PageRequest) -> Page:
    """Shows one push. If the URL has ``repo`` and ``base``, the outcome is found even if no record
    of the push is left."""
    try:
        txn = check_txn_id(req.parts["txn"])
    except BadIdentifier:
        raise NotFound from None
    base = _base(req)
    admin = req.may(Right.ADMIN, CLUSTER)
    record = await find(req.service, req.by, txn, base, admin=admin)
    if record is None:
        raise NotFound

    body = state_of(record)
    steps = list(timeline.steps(body))
    return req.page(
        "push.html",
        f"Push {txn}",
        record=record,
        at_outpost=is_at_outpost(req.service.access, record),
        steps=steps,
        width_ms=max((step.at_ms + step.ms for step in steps), default=0.0) or 1.0,
        causes=timeline.causes(body),
        base=base,
        of_access=record.repository == ACCESS_REPOSITORY.key,
        **await _for_readers(req, record, admin),
    )


def _base(req: PageRequest) -> Base | None:
    """Parses the query parameters ``repo`` and ``base``. Raises ``Problem``, ``NameRefused``."""
    text = req.query("base")
    is_number = text.isascii() and text.isdigit() and len(text) < 20
    version = int(text) if is_number and int(text) <= VERSION_MAX else None
    return base_of(req.query("repo") or None, version)


async def _for_readers(req: PageRequest, record: TransactionRecord, admin: bool) -> dict[str, Any]:
    """Loads the push's refs and signatures from history.
    As in REST, they require read access, even for the push's sender."""
    found: dict[str, Any] = {"links": None, "push": None, "flaw": None}
    if record.repository == ACCESS_REPOSITORY.key or not req.may(Right.READ, record.repository):
        return found
    name = RepositoryName.parse(record.repository)
    found["links"] = await _links(req, name)
    if record.position is not None:
        since = record.position.version - 1
        for entry in await req.service.inspector.history(name, since, 1, earlier=admin):
            for request in entry.change.requests:
                if request.txn == record.txn:
                    found["push"] = Push.of(record.repository, entry.change, request, REFS_SHOWN)
                    found["flaw"] = await req.service.overview.flaw(entry)
    if not req.may(Right.READ, record.repository):  # access was revoked in the meantime
        raise NotFound
    return found


async def _links(req: PageRequest, name: RepositoryName) -> Links | None:
    """Returns the repository's links, or ``None`` if it has no page now.
    Looks up the display name: ``name`` is lowercase."""
    lists = req.service.access.state.lists
    if lists.complete:
        return Links(lists.name_of(name.key), root=req.root) if lists.is_live(name.key) else None
    try:
        register = await req.service.reads.read(name, Consistency.LOCAL)
        return Links(register.name, root=req.root)
    except (RepositoryAbsent, ReadUnavailable):
        return None

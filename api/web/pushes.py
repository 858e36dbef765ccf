"""The changes of one repository and its copies; one push and its votes. REST's functions say who sees which."""

from collections.abc import Sequence
from functools import partial
from typing import Any
from urllib.parse import urlencode

from api.freshness import VERSION_MAX
from api.rest.transactions import base_of, find, state_of
from api.web.look import Look, Nothing, Page
from node import story
from node.access.records import REGISTER
from node.access.rules import CLUSTER, Right
from node.pages.links import Links
from node.ports.errors import ReadUnavailable, RepositoryAbsent
from node.ports.journal import TransactionRecord
from node.ports.overview import Push
from node.ports.service import Consistency
from node.protocol.change import ChangeKind, RefUpdate
from node.protocol.ids import ZERO_OID
from node.protocol.messages import HistoryEntry
from node.protocol.names import BadIdentifier, RepositoryName, check_txn_id
from node.protocol.outcome import Base

CHANGES_SHOWN = 30
ROWS_MAX = 136
"""A list ends after the change that reaches this. One change may carry 64 pushes."""
REFS_SHOWN = 100


async def of_repository(look: Look) -> Page:
    """``until`` is the newest version that is shown."""
    register, admin = look.register, look.may(Right.ADMIN, CLUSTER)
    newest, floor = register.position.version, 0 if admin else register.deleted_at_version
    until = look.number("until", 0, newest) or newest
    pushes: list[Push] = []
    older = 0
    for entry in reversed(await _entries(look, until, admin)):
        if len(pushes) < ROWS_MAX:
            change, older = entry.change, entry.change.base.version
            if change.kind is not ChangeKind.UPLOAD:
                pushes += (Push.of(register.name, change, request) for request in reversed(change.requests))
            elif not pushes or pushes[-1].kind is not ChangeKind.UPLOAD:  # one line for all that a push has uploaded
                pushes.append(Push.of(register.name, change, change.requests[-1]))
    copies = await look.service.replicas(look.name)
    values: dict[str, Any] = {
        "pushes": pushes,
        "copies": copies,
        "restore_link": partial(_restore_link, look),
        "newer": until < newest,
        "older": older if older > floor else 0,
    }
    return look.page("pushes.html", "Pushes", tab="pushes", **values)


def _restore_link(look: Look, push: Push, update: RefUpdate) -> str:
    """Empty unless the visitor may push, and the update replaced a value that the ref no longer has."""
    register = look.register
    current = register.refs.get(update.ref)
    if update.old in (ZERO_OID, current and current.oid) or (push.version or 0) <= register.deleted_at_version:
        return ""
    archived = look.service.access.snapshot.repository(register.repository).archived
    if archived or register.repository == REGISTER.key or not look.may(Right.WRITE, register.repository):
        return ""
    return f"{look.links('restore')}?{urlencode({'ref': update.ref, 'to': update.old})}"


async def _entries(look: Look, until: int, admin: bool) -> Sequence[HistoryEntry]:
    """The last ones up to this version. Of large changes the journal gives fewer at once, and so does the page."""
    since = max(0, until - CHANGES_SHOWN)
    entries: Sequence[HistoryEntry] = ()
    while since < until and (found := await look.service.history(look.name, since, until - since, earlier=admin)):
        entries, since = [each for each in found if each.change.base.version < until], found[-1].change.base.version + 1
    return entries


async def one(look: Look) -> Page:
    """With ``repo`` and ``base``, as in the address of an unknown outcome, it tells the outcome even if no record is left."""
    try:
        txn = check_txn_id(look.parts["txn"])
    except BadIdentifier:
        raise Nothing from None
    base, admin = _base(look), look.may(Right.ADMIN, CLUSTER)
    record = await find(look.service, look.by, txn, base, admin=admin)
    if record is None:
        raise Nothing
    body = state_of(record).model_dump()
    steps = list(story.steps(body))
    return look.page(
        "push.html",
        f"Push {txn}",
        record=record,
        steps=steps,
        width_ms=max((step.at_ms + step.ms for step in steps), default=0.0) or 1.0,
        causes=story.causes(body),
        base=base,
        of_access=record.repository == REGISTER.key,
        **await _for_readers(look, record, admin),
    )


def _base(look: Look) -> Base | None:
    """Raises ``Problem``, ``NameRefused``."""
    text = look.query("base")
    version = int(text) if text.isascii() and text.isdigit() and len(text) < 20 else None
    return base_of(look.query("repo") or None, version if version is not None and version <= VERSION_MAX else None)


async def _for_readers(look: Look, record: TransactionRecord, admin: bool) -> dict[str, Any]:
    """Refs and signatures are in history. A sender who may no longer read the repository sees only the record, as in REST."""
    found: dict[str, Any] = {"links": None, "push": None, "flaw": None}
    if record.repository == REGISTER.key or not look.may(Right.READ, record.repository):
        return found
    name = RepositoryName.parse(record.repository)
    found["links"] = await _links(look, name)
    if record.position is not None:
        for entry in await look.service.history(name, record.position.version - 1, 1, earlier=admin):
            for request in entry.change.requests:
                if request.txn == record.txn:
                    found["push"] = Push.of(record.repository, entry.change, request, REFS_SHOWN)
                    found["flaw"] = await look.service.overview.flaw(entry)
    if not look.may(Right.READ, record.repository):  # the right has ended meanwhile
        raise Nothing
    return found


async def _links(look: Look, name: RepositoryName) -> Links | None:
    """A record has the name in lower case. ``None``: there is nothing to link to now."""
    try:
        return Links((await look.service.read(name, Consistency.LOCAL)).name, root=look.root)
    except (RepositoryAbsent, ReadUnavailable):
        return None

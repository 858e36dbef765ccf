"""Pages for a repository's changes and replicas, and for one push and its votes.
Visibility follows the REST API's rules."""

from functools import partial
from typing import Any

from api.freshness import VERSION_MAX
from api.rest.repositories.transactions import base_of, find, is_at_outpost, state_of
from api.web.page_request import NotFound, Page, PageRequest
from api.web.pushes import undo
from api.web.pushes.push_rows import push_rows
from node.common import timeline
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import Base
from node.protocol.model.names import BadIdentifier, RepositoryName, check_txn_id
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import CLUSTER, Right
from node.service.cluster.overview import Push
from node.service.workers.links import Links

REFS_SHOWN = 100


async def of_repository(req: PageRequest) -> Page:
    """Lists a repository's pushes. The query parameter ``until`` is the newest version to show."""
    register = req.register
    await req.service.access.require_role(req.by, register.repository)
    admin = req.may(Right.ADMIN, CLUSTER)
    newest = register.position.version
    floor = 0 if admin else register.deleted_at_version
    until = req.number("until", 0, newest) or newest

    rows = await push_rows(req, until, admin)
    copies = await req.service.inspector.replicas(req.name)
    values: dict[str, Any] = {
        "pushes": rows.pushes,
        "others": rows.others,
        "copies": copies,
        "requests": rows.requests,
        "ref_link": partial(undo.link_for_ref, req),
        "push_link": partial(undo.link_for_push, req),
        "newer": until < newest,
        "older": rows.older if rows.older > floor else 0,
    }
    return req.page("pushes.html", "Pushes", tab="pushes", **values)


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
    As in REST, they require a role, even for the push's sender."""
    found: dict[str, Any] = {"links": None, "push": None, "flaw": None}
    if record.repository == ACCESS_REPOSITORY.key or not req.has_role(record.repository):
        return found
    name = RepositoryName.parse(record.repository)
    found["links"] = _links(req, name)
    if record.position is not None:
        since = record.position.version - 1
        for entry in await req.service.inspector.history(name, since, 1, earlier=admin):
            for request in entry.change.requests:
                if request.txn == record.txn:
                    found["push"] = Push.of(record.repository, entry.change, request, REFS_SHOWN)
                    found["flaw"] = await req.service.overview.flaw(entry)
    if not req.has_role(record.repository):  # access was revoked in the meantime
        raise NotFound
    return found


def _links(req: PageRequest, name: RepositoryName) -> Links | None:
    """Returns the repository's links, or ``None`` if it has no page now.
    Looks up the display name: ``name`` is lowercase."""
    lists = req.service.access.state.lists
    return Links(lists.name_of(name.key), root=req.root) if lists.is_live(name.key) else None

"""``/repos/{owner}/{repo}/reflog`` and ``restore-ref``: bring back a deleted or overwritten ref."""

import asyncio
from typing import Annotated

import msgspec
from fastapi import Query, Request, Response

from api.authorization import READ, WRITE, by
from api.freshness import VERSION_MAX, position_headers
from api.git.exchange import take_txn
from api.problems import problem
from api.rest.answers import answer, link_next, read_headers
from api.rest.bodies import read_json
from api.rest.openapi import (
    FRESHNESS_PROBLEMS,
    POSITION_HEADERS,
    READ_HEADERS,
    described,
    documented,
)
from api.rest.outcomes import committed, note, unconfirmed
from api.rest.parameters import Fresh, Limit, Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.common import SHA1
from node.common.answers.outcomes import Unsettled
from node.common.answers.undo import RefChange, Reflog, RefRestored
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.object_format import OID_PATTERN, from_spelling
from node.service.read.reads import Consistency
from node.service.write.undo import NotRestored, ReflogEntry, reflog, restore_refs

RefFilter = Annotated[
    str,
    Query(max_length=1024, description="Only this ref. A short name matches a branch and a tag."),
]
Until = Annotated[int, Query(ge=0, le=VERSION_MAX, description="The newest version to show.")]

_OID = f"^{OID_PATTERN}$"


class RestoreRef(msgspec.Struct, forbid_unknown_fields=True):
    ref: Annotated[str, described("The ref's full name.", pattern="^refs/.", maxLength=1024)]
    to: Annotated[str, described("A former value, from the reflog.", pattern=_OID)]
    expected: Annotated[
        str | None,
        described(
            "The ref's current value. If omitted, the ref must not exist.",
            type=["string", "null"],
            pattern=_OID,
        ),
    ] = None


class UndoRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/reflog", READ)
    @documented("listReflog", {200: Reflog}, FRESHNESS_PROBLEMS, headers=(*READ_HEADERS, "Link"))
    async def reflog(
        self,
        request: Request,
        name: Name,
        fresh: Fresh,
        ref: RefFilter = "",
        until: Until = VERSION_MAX,
        limit: Limit = 100,
    ) -> Response:
        """List ref updates, newest first. This needs a role, even in a public repository.
        A version is never split across pages, so a page may exceed the limit."""
        register = await self._read(request, name, fresh)
        await self._service.access.require_role(by(request), name.key)
        entries, following = await reflog(self._service.inspector, register, ref, until, limit)
        headers = read_headers(register, fresh.consistency)
        if following is not None:
            headers |= link_next(request, ref=ref, until=following, limit=limit)
        changes = await asyncio.to_thread(lambda: [_shown(entry) for entry in entries])
        repo_id = self._service.access.state.lists.shown(register)
        return answer(Reflog(repo_id=repo_id, entries=changes, next=following), headers=headers)

    @route("POST", "/repos/{owner}/{repo}/restore-ref", WRITE)
    @documented(
        "restoreRef",
        {200: RefRestored, 202: Unsettled},
        ("ref-not-restored", "read-unavailable"),
        headers=POSITION_HEADERS,
        body=RestoreRef,
        example={"ref": "refs/heads/topic", "to": SHA1},
    )
    async def restore(self, request: Request, name: Name) -> Response:
        """Restore a ref to an earlier value.
        This is a push: protection, pre_receive and webhooks apply."""
        asked = await read_json(request, RestoreRef, self._config)
        old = ZERO_OID if asked.expected is None else from_spelling(asked.expected)
        update = RefUpdate(RefName(asked.ref), old, from_spelling(asked.to))
        await self._service.reads.read(name, Consistency.LINEARIZABLE, client=self._client(request))

        txn = take_txn(request.scope)
        try:
            outcome = await restore_refs(self._service.pushes, name, [update], by(request), txn)
        except NotRestored as error:
            raise problem("ref-not-restored", f"{update.ref}: {error}.") from error

        note(request, outcome)
        if outcome.kind in (OutcomeKind.UNKNOWN, OutcomeKind.ABORTED):
            return unconfirmed(name, outcome)
        shown = RefRestored(
            **committed(name, outcome, self._config.me),
            ref=update.ref,
            old=asked.expected,
            new=update.new,
        )
        return answer(shown, 200, position_headers(outcome.position))


def _shown(entry: ReflogEntry) -> RefChange:
    request = entry.request
    update = entry.update
    return RefChange(
        version=entry.version,
        ref=update.ref,
        old=None if update.old == ZERO_OID else update.old,
        new=None if update.new == ZERO_OID else update.new,
        actor=request.actor,
        at_ms=request.at_ms,
        transaction_id=request.txn,
    )

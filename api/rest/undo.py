"""``/repos/{owner}/{repo}/reflog`` and ``restore-ref``: bring back a deleted or overwritten ref."""

import asyncio
from typing import Annotated

import msgspec
from fastapi import Query, Request, Response

from api.authorization import by, client_of
from api.freshness import (
    CONSISTENCY_HEADER,
    DIGEST_HEADER,
    VERSION_HEADER,
    VERSION_MAX,
    position_headers,
)
from api.git.exchange import take_txn
from api.problems import problem
from api.rest.answers import TaggedRoute, answer, link_next, read_headers
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, FRESHNESS_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.outcomes import committed, note, unconfirmed
from api.rest.parameters import Fresh, Limit, Name
from api.rest.router import RestRouter
from node.common.answers.common import SHA1
from node.common.answers.outcomes import Unsettled
from node.common.answers.undo import RefChange, Reflog, RefRestored
from node.config import Config
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.object_format import OID_PATTERN, from_spelling
from node.service.facade import Service
from node.service.read.reads import Consistency
from node.service.write.undo import NotRestored, ReflogEntry, reflog, restore_ref

RefFilter = Annotated[
    str,
    Query(max_length=1024, description="Only this ref. A short name matches a branch and a tag."),
]
Until = Annotated[int, Query(ge=0, le=VERSION_MAX, description="The newest version to show.")]

_OID = f"^{OID_PATTERN}$"

RESTORE_BODY = {
    "title": "RestoreRef",
    "type": "object",
    "additionalProperties": False,
    "required": ["ref", "to"],
    "properties": {
        "ref": {
            "type": "string",
            "pattern": "^refs/.",
            "maxLength": 1024,
            "description": "The ref's full name.",
        },
        "to": {
            "type": "string",
            "pattern": _OID,
            "description": "A former value, from the reflog.",
        },
        "expected": {
            "type": ["string", "null"],
            "pattern": _OID,
            "description": "The ref's current value. If omitted, the ref must not exist.",
        },
    },
    "example": {"ref": "refs/heads/topic", "to": SHA1},
}


class RestoreRef(msgspec.Struct, forbid_unknown_fields=True):
    ref: str
    to: str
    expected: str | None = None


class UndoRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        self.router.add(
            "GET",
            "/repos/{owner}/{repo}/reflog",
            self.reflog,
            "listReflog",
            documented(
                {200: Reflog},
                ("bad-name", "repository-absent", *FRESHNESS_PROBLEMS),
                headers={200: (VERSION_HEADER, DIGEST_HEADER, CONSISTENCY_HEADER, "Link")},
            ),
            query=["ref", "until", "limit"],
        )
        self.router.add(
            "POST",
            "/repos/{owner}/{repo}/restore-ref",
            self.restore,
            "restoreRef",
            documented(
                {200: RefRestored, 202: Unsettled},
                (
                    "bad-name",
                    "repository-absent",
                    "ref-not-restored",
                    "read-unavailable",
                    *BODY_PROBLEMS,
                    *WRITE_PROBLEMS,
                ),
                headers={200: (VERSION_HEADER, DIGEST_HEADER)},
            ),
            body=RESTORE_BODY,
        )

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
        register = await self._service.reads.read(
            name, fresh.consistency, fresh.at_least, client=self._client(request)
        )
        await self._service.access.require_role(by(request), name.key)
        entries, following = await reflog(self._service.inspector, register, ref, until, limit)
        headers = read_headers(register, fresh.consistency)
        if following is not None:
            headers |= link_next(request, ref=ref, until=following, limit=limit)
        changes = await asyncio.to_thread(lambda: [_shown(entry) for entry in entries])
        repo_id = self._service.access.state.lists.shown(register)
        return answer(Reflog(repo_id=repo_id, entries=changes, next=following), headers=headers)

    async def restore(self, request: Request, name: Name) -> Response:
        """Restore a ref to an earlier value.
        This is a push: protection, pre_receive and webhooks apply."""
        asked = await read_json(request, RestoreRef, self._config)
        old = ZERO_OID if asked.expected is None else from_spelling(asked.expected)
        update = RefUpdate(RefName(asked.ref), old, from_spelling(asked.to))
        await self._service.reads.read(name, Consistency.LINEARIZABLE, client=self._client(request))

        txn = take_txn(request.scope)
        try:
            outcome = await restore_ref(self._service.pushes, name, update, by(request), txn)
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

    def _client(self, request: Request) -> str:
        return client_of(self._service.access, request.state.who, request.scope)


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

"""``/-/push-mirrors``: push mirrors over REST. No response contains a target's token."""

from typing import Annotated

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import by
from api.rest.access import changed_answer, not_committed
from api.rest.answers import TaggedRoute, answer, at, link_next
from api.rest.bodies import read_json
from api.rest.hooks import HOOK_PROPERTIES
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.parameters import Cursor, Limit, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.access import AccessChanged
from node.common.answers.mirrors import (
    MirrorConflictShown,
    MirrorList,
    MirrorMade,
    MirrorProblemShown,
    MirrorShown,
)
from node.common.answers.outcomes import Unsettled
from node.config import Config
from node.protocol.model.ids import ZERO_OID
from node.records.access.hooks.hooks import OVERWRITES_MAX, PATTERNS_MAX, URL_LENGTH_MAX, ConflictId
from node.records.access.hooks.mirrors import TOKEN_BYTES_MAX
from node.records.access.protection.ref_patterns import LIMIT_PATTERNS_MAX
from node.service.facade import Service
from node.service.hooks.mirror_states import MirrorProblem, MirrorState
from node.service.hooks.mirrors import PAGE

PATH = "/-/push-mirrors"

MirrorPath = Annotated[str, Path(description="The mirror's name.", examples=["github"])]
Repository = Annotated[
    str,
    Query(max_length=200, description="Only the mirrors that cover this repository, on one page."),
]
_Token = Annotated[str, msgspec.Meta(max_length=TOKEN_BYTES_MAX)]


class _MirrorBody(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    name: str
    url: str
    repos: Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=PATTERNS_MAX)]
    token: _Token
    refs: Annotated[tuple[str, ...], msgspec.Meta(max_length=LIMIT_PATTERNS_MAX)] = ()


class _TokenBody(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    token: _Token


class _OverwriteBody(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    conflicts: Annotated[
        tuple[ConflictId, ...], msgspec.Meta(min_length=1, max_length=OVERWRITES_MAX)
    ]


_TOKEN = {
    "type": "string",
    "maxLength": TOKEN_BYTES_MAX,
    "description": "A token of the other host that may push. It is never returned.",
}
MIRROR_BODY = {
    "title": "AddMirror",
    "type": "object",
    "additionalProperties": False,
    "required": ["name", "url", "repos", "token"],
    "properties": {
        "name": HOOK_PROPERTIES["name"],
        "url": {
            "type": "string",
            "maxLength": URL_LENGTH_MAX,
            "description": (
                "Its origin has to be in mirror_targets. In its path, {owner} and {name} stand for "
                "the parts of each repository's name. It may have a user name, but no password."
            ),
        },
        "repos": HOOK_PROPERTIES["repos"],
        "token": _TOKEN,
        "refs": HOOK_PROPERTIES["refs"]
        | {"description": "The only branches and tags that are sent, such as refs/tags/v*."},
    },
    "example": {
        "name": "github",
        "url": "https://github.com/alice/{name}.git",
        "repos": ["alice/*"],
        "token": "TOKEN",
    },
}
TOKEN_BODY = {
    "title": "SetMirrorToken",
    "type": "object",
    "additionalProperties": False,
    "required": ["token"],
    "properties": {"token": _TOKEN},
    "example": {"token": "TOKEN"},
}
OVERWRITE_BODY = {
    "title": "OverwriteConflicts",
    "type": "object",
    "additionalProperties": False,
    "required": ["conflicts"],
    "properties": {
        "conflicts": {
            "type": "array",
            "items": {"type": "string", "pattern": "^[0-9a-f]{20}$"},
            "minItems": 1,
            "maxItems": OVERWRITES_MAX,
            "description": "The IDs of conflicts, from the mirror's problems.",
        }
    },
    "example": {"conflicts": ["5b8e01c7d2a4f9635b8e"]},
}


class MirrorRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["hooks"], route_class=TaggedRoute)
        named = ("bad-name", "hook-absent", "no-such-path", *READ_PROBLEMS)
        refused = ("bad-name", "bad-record", "hook-exists", "repository-absent", *READ_PROBLEMS)
        written = {200: AccessChanged, 202: Unsettled}
        changed = documented(written, (*named, "bad-record", *WRITE_PROBLEMS))
        edited = documented(written, (*named, "bad-record", *BODY_PROBLEMS, *WRITE_PROBLEMS))
        listed = documented(
            {200: MirrorList}, ("bad-name", *READ_PROBLEMS), headers={200: ("Link",)}
        )
        made = documented(
            {201: MirrorMade, 202: Unsettled}, (*refused, *BODY_PROBLEMS, *WRITE_PROBLEMS)
        )

        add = self.router.add
        one = f"{PATH}/{{mirror}}"
        query = ["repository", "cursor", "limit"]
        add("GET", PATH, self.index, "listMirrors", listed, query=query)
        add("POST", PATH, self.add, "addMirror", made, body=MIRROR_BODY)
        add("GET", one, self.show, "getMirror", documented({200: MirrorShown}, named))
        add("DELETE", one, self.remove, "removeMirror", changed)
        add("PUT", f"{one}/token", self.set_token, "setMirrorToken", edited, body=TOKEN_BODY)
        add(
            "POST",
            f"{one}/overwrite",
            self.overwrite,
            "overwriteMirror",
            edited,
            body=OVERWRITE_BODY,
        )
        add("POST", f"{one}/retry", self.retry, "retryMirror", changed)
        add("POST", f"{one}/resume", self.resume, "resumeMirror", changed)

    async def index(
        self,
        request: Request,
        repository: Repository = "",
        cursor: Cursor = None,
        limit: Limit = PAGE,
    ) -> Response:
        """List the push mirrors of the repositories and owners that the caller administers, with
        their state. A page may be empty."""
        states = await self._service.mirrors.states(
            by(request), repository, read_cursor(cursor), limit
        )
        following = states.next and write_cursor(states.next)
        headers = link_next(request, cursor=following, limit=limit) if following else None
        mirrors = [shown_mirror(state) for state in states]
        return answer(MirrorList(mirrors=mirrors, next=following), headers=headers)

    async def show(self, request: Request, mirror: MirrorPath) -> Response:
        """Show a push mirror and its state."""
        return answer(shown_mirror(await self._service.mirrors.state(by(request), mirror)))

    async def add(self, request: Request) -> Response:
        """Add a push mirror. The target of each repository that it names must exist, and accept the
        token. The first copy follows in the background."""
        wish = await read_json(request, _MirrorBody, self._config)
        hook, outcome = await self._service.mirrors.add(
            by(request), wish.name, wish.url, wish.repos, wish.token, wish.refs
        )
        made = MirrorMade(name=wish.name, url=hook.url, repos=list(hook.repos))
        return not_committed(outcome) or answer(made, 201)

    async def remove(self, request: Request, mirror: MirrorPath) -> Response:
        """Remove a push mirror from the repositories that the caller administers.
        Nothing is deleted at the target."""
        return changed_answer(await self._service.mirrors.remove(by(request), mirror))

    async def set_token(self, request: Request, mirror: MirrorPath) -> Response:
        """Replace a push mirror's token, unless the targets refuse the new one."""
        wish = await read_json(request, _TokenBody, self._config)
        outcome = await self._service.mirrors.set_token(by(request), mirror, wish.token)
        return changed_answer(outcome)

    async def overwrite(self, request: Request, mirror: MirrorPath) -> Response:
        """Let a push mirror overwrite refs that somebody else has moved. A ref that has moved again
        since it was reported is left alone."""
        wish = await read_json(request, _OverwriteBody, self._config)
        outcome = await self._service.mirrors.overwrite(by(request), mirror, wish.conflicts)
        return changed_answer(outcome)

    async def retry(self, request: Request, mirror: MirrorPath) -> Response:
        """Make a push mirror try at once whatever has failed. A paused mirror stays paused."""
        return changed_answer(await self._service.mirrors.retry(by(request), mirror))

    async def resume(self, request: Request, mirror: MirrorPath) -> Response:
        """Resume a push mirror after a restore or a rollback. It overwrites nothing that only
        the target has."""
        return changed_answer(await self._service.mirrors.resume(by(request), mirror))


def shown_mirror(state: MirrorState) -> MirrorShown:
    hook = state.hook
    return MirrorShown(
        name=state.name,
        url=hook.url,
        repos=list(hook.repos),
        trashed=list(hook.trashed),
        transferred=list(state.transferred),
        refs=list(hook.refs),
        by=hook.by,
        since=at(hook.since),
        state=state.state,
        waiting=state.waiting,
        lag_s=round(state.lag_s, 1),
        problems=[_problem(each) for each in state.problems],
    )


def _problem(problem: MirrorProblem) -> MirrorProblemShown:
    conflicts = [
        MirrorConflictShown(
            id=each.id, ref=each.ref, oid=None if each.oid == ZERO_OID else each.oid
        )
        for each in problem.conflicts
    ]
    return MirrorProblemShown(
        repository=problem.repository, code=problem.code, detail=problem.text, conflicts=conflicts
    )
